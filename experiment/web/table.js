/**
 * The tables of promises: each cell is a button that plays what is behind it.
 *
 * @import { Archive, Cell } from "./record.js"
 * @typedef {(way: string, promise: string) => void} Play
 */

import { make, rich, the } from "./rich.js";
import { words } from "./words.js";

/**
 * Draw both tables.
 *
 * @param {Archive["cells"]} cells
 * @param {Play} play
 */
export function drawTables(cells, play) {
  const say = words();
  const ways = Object.entries(say.ways);
  const names = ways.map(([way, [name]], at) => ({
    way,
    name: `${at + 1}. ${name}`,
    short: String(at + 1),
  }));
  const first = table([], names, cells, play);
  const groups = ways.flatMap(([way, [name]], at) =>
    `${way}.sink` in cells ? [{ name, short: String(at + 1) }] : [],
  );
  const restored = ["fenced", "sealed"].flatMap((way) =>
    Object.entries(say.cases).map(([put, [name, , short]]) => ({
      way: `${way}.${put}`,
      name,
      short,
    })),
  );
  const second = table(groups, restored, cells, play);
  const mended = make("tr", "mended", make("th", "", ...rich(say.after)));
  mended.append(
    ...restored.map(({ way }) => {
      const told = make("button", "cell", make("span", "wide", say.unharmed), sign("✓", "narrow"));
      told.type = "button";
      told.addEventListener("click", () => play(`${way}_reconciled`, mendedPromise(cells[way])));
      return make("td", "", told);
    }),
  );
  second.tBodies[0].append(mended);
  const legend = make(
    "p",
    "narrow quiet",
    ways.map(([, [name]], at) => `${at + 1}\u00a0${name}`).join(" · "),
  );
  the("guarantees").replaceChildren(legend, first);
  the("restores").replaceChildren(second);
}

/**
 * Choose what is worth showing after `reconcile`: the first promise that is broken without it.
 *
 * @param {Record<string, Cell>} cells
 */
function mendedPromise(cells) {
  const names = Object.keys(words().promises).filter((name) => cells[name].verdict === "broken");
  return ["overwrite", "split", ...names].find((name) => names.includes(name)) ?? "window";
}

/**
 * Make a table with a line for each promise.
 *
 * @param {{ name: string, short: string }[]} groups
 * @param {{ way: string, name: string, short: string }[]} ways
 * @param {Archive["cells"]} cells
 * @param {Play} play
 */
function table(groups, ways, cells, play) {
  const say = words();
  const corner = make("th", "", say.promise);
  const heads = ways.map(({ name, short }) => {
    const head = make("th", "", make("span", "wide", name), make("span", "narrow", short));
    head.scope = "col";
    return head;
  });
  const lines = Object.entries(say.promises).map(([promise, [short, long]]) => {
    const head = make("th", "", make("span", "wide", long), make("span", "narrow", short));
    head.scope = "row";
    if (promise === "late") {
      head.append(make("small", "wide", say.needless));
    }
    const buttons = ways.map(({ way }) => cell(cells[way][promise], () => play(way, promise)));
    return make("tr", promise, head, ...buttons);
  });
  const over = groups.map(({ name, short }) => {
    const head = make("th", "", `${short}. ${name}`);
    head.colSpan = ways.length / groups.length;
    return head;
  });
  const top = over.length > 0 ? [make("tr", "", make("td"), ...over)] : [];
  const made = make("table", "", make("thead", "", ...top, make("tr", "", corner, ...heads)));
  made.append(make("tbody", "", ...lines));
  return made;
}

/**
 * Make a cell.
 *
 * @param {Cell} found
 * @param {() => void} play
 */
function cell(found, play) {
  const isBroken = found.verdict === "broken";
  const told = make("span", "wide", isBroken ? words().broken : words().kept);
  const style = `cell ${isBroken ? "broken" : ""}`;
  const button = make("button", style, sign(isBroken ? "✗" : "✓"), " ", told);
  button.type = "button";
  button.addEventListener("click", play);
  return make("td", "", button);
}

/**
 * Make a sign, which the words beside it say too.
 *
 * @param {string} text
 * @param {string} [style]
 */
function sign(text, style) {
  const made = make("span", style, text);
  made.setAttribute("aria-hidden", "true");
  return made;
}
