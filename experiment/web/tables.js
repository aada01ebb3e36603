/**
 * The guarantee tables. Each cell is a button that plays a demo of its verdict in the scheduler.
 *
 * @import { Cell, Recording } from "./recording.js"
 * @typedef {(name: string, guarantee: string) => void} PlayDemo
 */

import { byId, element, richText } from "./dom.js";
import { messages } from "./messages.js";

/**
 * Render the table of strategies and the table of restore cases.
 *
 * @param {Recording["cells"]} cells
 * @param {PlayDemo} playDemo
 */
export function renderTables(cells, playDemo) {
  const msg = messages();
  const strategies = Object.entries(msg.strategies);
  const columns = strategies.map(([name, [title]], i) => ({
    name,
    title: `${i + 1}. ${title}`,
    short: String(i + 1),
  }));
  const strategyTable = createTable([], columns, cells, playDemo);
  const groups = strategies.flatMap(([name, [title]], i) =>
    `${name}.sink` in cells ? [{ title, short: String(i + 1) }] : [],
  );
  const restoreColumns = ["fenced", "sealed"].flatMap((strategy) =>
    Object.entries(msg.cases).map(([restoreCase, [title, , short]]) => ({
      name: `${strategy}.${restoreCase}`,
      title,
      short,
    })),
  );
  const restoreTable = createTable(groups, restoreColumns, cells, playDemo);
  // Narrow cells only have room for a symbol, so the row's heading carries their text.
  const note = element("span", "narrow", msg.colon, msg.sameAsNoRestore);
  const heading = element("th", "", ...richText(msg.afterReconcile), note);
  const reconciledRow = element("tr", "reconciled", heading);
  for (const { name } of restoreColumns) {
    const label = element("span", "wide", msg.sameAsNoRestore);
    const button = element("button", "cell", label, createIcon("=", "narrow"));
    const goal = reconcileGoal(cells[name]);
    button.type = "button";
    button.addEventListener("click", () => playDemo(`${name}_reconciled`, goal));
    reconciledRow.append(element("td", "", button));
  }
  restoreTable.tBodies[0].append(reconciledRow);
  const legend = element(
    "p",
    "narrow muted",
    strategies.map(([, [title]], i) => `${i + 1}\u00a0${title}`).join(" · "),
  );
  byId("guarantees").replaceChildren(legend, strategyTable);
  byId("restores").replaceChildren(restoreTable);
}

/**
 * Choose the guarantee for a demo of `reconcile`: one that is violated without it.
 *
 * @param {Record<string, Cell>} cells the verdicts without `reconcile`
 */
function reconcileGoal(cells) {
  const violated = Object.keys(messages().guarantees).filter(
    (name) => cells[name].verdict === "broken",
  );
  return ["overwrite", "split", ...violated].find((name) => violated.includes(name)) ?? "window";
}

/**
 * Create a table with a row for each guarantee and a column for each model.
 *
 * @param {{ title: string, short: string }[]} groups headings that divide the columns evenly
 * @param {{ name: string, title: string, short: string }[]} columns
 * @param {Recording["cells"]} cells
 * @param {PlayDemo} playDemo
 */
function createTable(groups, columns, cells, playDemo) {
  const msg = messages();
  const corner = element("th", "", msg.guarantee);
  const headers = columns.map(({ title, short }) => {
    const th = element("th", "", element("span", "wide", title), element("span", "narrow", short));
    th.scope = "col";
    return th;
  });
  const rows = Object.entries(msg.guarantees).map(([guarantee, [short, long]]) => {
    const th = element("th", "", element("span", "wide", long), element("span", "narrow", short));
    th.scope = "row";
    if (guarantee === "late") {
      th.append(element("small", "wide", msg.lateWriteNote));
    }
    const buttons = columns.map(({ name }) =>
      createCell(cells[name][guarantee], () => playDemo(name, guarantee)),
    );
    return element("tr", guarantee, th, ...buttons);
  });
  const groupHeaders = groups.map(({ title, short }) => {
    const th = element("th", "", `${short}. ${title}`);
    th.colSpan = columns.length / groups.length;
    return th;
  });
  const head = element("thead", "", element("tr", "", corner, ...headers));
  if (groups.length > 0) {
    head.prepend(element("tr", "", element("td"), ...groupHeaders));
  }
  return element("table", "", head, element("tbody", "", ...rows));
}

/**
 * @param {Cell} cell
 * @param {() => void} onClick
 */
function createCell(cell, onClick) {
  const isViolated = cell.verdict === "broken";
  const label = element("span", "wide", isViolated ? messages().violated : messages().holds);
  const className = `cell ${isViolated ? "broken" : ""}`;
  const button = element("button", className, createIcon(isViolated ? "✗" : "✓"), " ", label);
  button.type = "button";
  button.addEventListener("click", onClick);
  return element("td", "", button);
}

/**
 * Create an icon that screen readers skip, because the adjacent label says the same.
 *
 * @param {string} symbol
 * @param {string} [className]
 */
function createIcon(symbol, className) {
  const icon = element("span", className, symbol);
  icon.setAttribute("aria-hidden", "true");
  return icon;
}
