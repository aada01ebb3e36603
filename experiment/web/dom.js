/** DOM helpers. Strings always become text nodes and are never parsed as HTML. */

/** The inline markup described in english.js: bold, violation, code and worker name. */
const MARKUP = /\*\*(.+?)\*\*|!!(.+?)!!|`(.+?)`|\{([ABCP])\}/g;

/**
 * Create an element.
 *
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string} [className]
 * @param {...(Node | string)} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function element(tag, className = "", ...children) {
  const node = document.createElement(tag);
  if (className) {
    node.className = className;
  }
  node.append(...children);
  return node;
}

/**
 * Convert text with inline markup to nodes.
 *
 * @param {string} text
 * @returns {(Node | string)[]}
 */
export function richText(text) {
  const nodes = [];
  let offset = 0;
  for (const match of text.matchAll(MARKUP)) {
    const [whole, bold, violation, code, worker] = match;
    nodes.push(text.slice(offset, match.index));
    offset = match.index + whole.length;
    if (worker) {
      nodes.push(element("b", `is-${worker}`, worker));
    } else if (code) {
      nodes.push(element("code", "", code));
    } else {
      nodes.push(element("strong", violation ? "violation" : "", ...richText(bold ?? violation)));
    }
  }
  return [...nodes, text.slice(offset)];
}

/**
 * Return whether any part of an element is within the height of the viewport.
 *
 * @param {Element} node
 */
export function isOnScreen(node) {
  const { top, bottom } = node.getBoundingClientRect();
  return bottom > 0 && top < window.innerHeight;
}

/**
 * Return the element with an ID, or throw if there is none.
 *
 * @param {string} id
 * @returns {HTMLElement}
 */
export function byId(id) {
  const node = document.getElementById(id);
  if (!node) {
    throw new Error(`the page has no element with id ${id}`);
  }
  return node;
}
