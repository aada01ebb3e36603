/** Elements, and text with a few marks in it: whatever it holds, it never becomes markup. */

/** What stands between marks, and what becomes of it. */
const MARKS = /\*\*(.+?)\*\*|!!(.+?)!!|`(.+?)`|\{([ABCP])\}/g;

/**
 * Make an element.
 *
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name
 * @param {string} [style] its classes
 * @param {...(Node | string)} inside
 * @returns {HTMLElementTagNameMap[Name]}
 */
export function make(name, style = "", ...inside) {
  const element = document.createElement(name);
  if (style) {
    element.className = style;
  }
  element.append(...inside);
  return element;
}

/**
 * Turn text with marks into nodes.
 *
 * @param {string} text
 * @returns {(Node | string)[]}
 */
export function rich(text) {
  const nodes = [];
  let done = 0;
  for (const found of text.matchAll(MARKS)) {
    const [whole, bold, harm, code, worker] = found;
    nodes.push(text.slice(done, found.index));
    done = found.index + whole.length;
    if (worker) {
      nodes.push(make("b", `is-${worker}`, worker));
    } else if (code) {
      nodes.push(make("code", "", code));
    } else {
      nodes.push(make("strong", harm ? "harm" : "", ...rich(bold ?? harm)));
    }
  }
  return [...nodes, text.slice(done)];
}

/**
 * Give the element that has this id.
 *
 * @param {string} id
 * @returns {HTMLElement}
 */
export function the(id) {
  const found = document.getElementById(id);
  if (!found) {
    throw new Error(`the page has no element with id ${id}`);
  }
  return found;
}
