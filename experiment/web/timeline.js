/**
 * The timeline: a CSS grid with one lane for each actor and store. Time runs from left to right,
 * or from top to bottom on narrow screens.
 *
 * @import { Frame, Snapshot } from "./recording.js"
 * @import { StoreLabel } from "./labels.js"
 */

/**
 * @typedef {object} Timeline
 * @property {Frame[]} frames
 * @property {[Snapshot, Snapshot]} start the lease table and the sink before the first call
 * @property {number} columns the number of calls to leave space for
 * @property {number} [rows] the same for narrow screens (default: `columns`)
 * @property {number} now the current tick
 * @property {boolean} showEpochs
 * @property {boolean} hasOperator
 * @property {string[]} beliefs a caption for each worker's lane
 * @property {boolean} [compact] whether to use short labels, for the overview
 */

import { newViolations } from "./frames.js";
import { actionLabel, describeCall, leaseLabel, sinkLabel } from "./labels.js";
import { element } from "./dom.js";
import { formatTime, messages } from "./messages.js";

const HEADER = -1; // the index of the header row or column, for place()
const GRID_OFFSET = 2; // CSS grid lines start at 1, and the header comes first
const EMPTY_FRAME = { tick: 0, actor: "", call: "", arguments: {}, answer: null, broken: [] };

/**
 * @param {HTMLElement} grid
 * @param {Timeline} timeline
 */
export function renderTimeline(grid, timeline) {
  const lanes = ["A", "B", ...(timeline.hasOperator ? ["operator"] : []), "leases", "sink"];
  const items = [
    ...lanes.map((name, lane) => laneHeader(name, lane, timeline.beliefs[lane] ?? "")),
    ...timeMarkers(timeline),
    ...timeline.frames.map((frame, i) => callBox(timeline, frame, i, lanes.indexOf(frame.actor))),
    ...storeBars(timeline, lanes.indexOf("leases"), leaseLabel),
    ...storeBars(timeline, lanes.indexOf("sink"), sinkLabel),
  ];
  grid.style.setProperty("--columns", String(timeline.columns));
  grid.style.setProperty("--rows", String(timeline.rows ?? timeline.columns));
  grid.classList.toggle("has-operator", timeline.hasOperator);
  grid.classList.toggle("compact", Boolean(timeline.compact));
  grid.replaceChildren(...items);
}

/**
 * Set an item's position in the grid, and return the item.
 *
 * @param {HTMLElement} item
 * @param {number} from the index of the first frame that it covers
 * @param {number} span the number of frames that it covers
 * @param {number} lane
 */
function place(item, from, span, lane) {
  item.style.setProperty("--from", String(from + GRID_OFFSET));
  item.style.setProperty("--span", String(span));
  item.style.setProperty("--lane", String(lane + GRID_OFFSET));
  return item;
}

/**
 * @param {string} name
 * @param {number} lane
 * @param {string} belief
 */
function laneHeader(name, lane, belief) {
  const title = messages().lanes[/** @type {keyof ReturnType<typeof messages>["lanes"]} */ (name)];
  const caption = belief ? [element("small", "", belief)] : [];
  const header = element("div", `head is-${name}`, element("b", "", title), ...caption);
  return place(header, HEADER, 1, lane);
}

/**
 * Create a marker wherever the time changes.
 *
 * @param {Timeline} timeline
 */
function timeMarkers({ frames, now, columns }) {
  const ticks = [...frames.map((frame) => frame.tick), now].slice(0, columns);
  const starts = ticks.flatMap((tick, i) => (tick === ticks[i - 1] ? [] : [i]));
  return starts.map((from, i) => {
    const marker = element("div", "time", element("span", "", formatTime(ticks[from])));
    const end = starts[i + 1] ?? columns;
    return place(marker, from, end - from, HEADER);
  });
}

/**
 * Create the box for a call and its result. A pause extends to the worker's next call.
 *
 * @param {Timeline} timeline
 * @param {Frame} frame
 * @param {number} index
 * @param {number} lane
 */
function callBox(timeline, frame, index, lane) {
  const { frames, showEpochs, compact } = timeline;
  if (frame.call === "pause") {
    const resume = frames.findIndex((other, i) => i > index && other.actor === frame.actor);
    const end = resume < 0 ? frames.length : resume;
    return place(element("div", "pause", messages().paused), index, end - index, lane);
  }
  const sink = sinkBefore(timeline, index);
  const { label, comparison, result, rejected } = describeCall(frame, showEpochs, sink);
  const box = element("div", `box is-${frame.actor}`);
  if (isHarmful(frames, index)) {
    box.classList.add("violation");
  } else if (rejected) {
    box.classList.add("rejected");
  }
  box.classList.toggle("new", index === frames.length - 1 && !compact);
  const epochs = comparison ? [element("span", "epochs", comparison), messages().colon] : [];
  const outcome = element("b", "", ...epochs, result);
  if (compact) {
    box.append(comparison && rejected ? outcome : element("b", "", compactLabel(frame, rejected)));
  } else {
    box.append(element("span", "", label), " ", outcome);
  }
  return place(box, index, 1, lane);
}

/**
 * @param {Frame} frame
 * @param {boolean} rejected
 */
function compactLabel(frame, rejected) {
  const { rejections } = messages();
  return rejected
    ? rejections[/** @type {keyof typeof rejections} */ (frame.call)]
    : actionLabel(frame, "");
}

/**
 * @param {Timeline} timeline
 * @param {number} index
 */
function sinkBefore({ frames, start }, index) {
  return frames[index - 1]?.sink ?? start[1];
}

/**
 * Return whether a call violated a guarantee other than `late`, which is harmless by itself.
 *
 * @param {Frame[]} frames
 * @param {number} index
 */
function isHarmful(frames, index) {
  return newViolations(frames, index).some((name) => name !== "late");
}

/**
 * Create one bar for each run of frames in which a store's label stays the same.
 *
 * @param {Timeline} timeline
 * @param {number} lane
 * @param {(frame: Frame) => StoreLabel} labelOf
 */
function storeBars(timeline, lane, labelOf) {
  const { frames, start } = timeline;
  const [leases, sink] = start;
  const labels =
    frames.length > 0 ? frames.map(labelOf) : [labelOf({ ...EMPTY_FRAME, leases, sink })];
  const isUnchanged = (/** @type {number} */ i) =>
    labels[i].text === labels[i - 1]?.text && labels[i].detail === labels[i - 1].detail;
  const starts = [...labels.keys()].filter((i) => !isUnchanged(i));
  return starts.map((from, i) => {
    const { text, detail, owner } = labels[from];
    const isViolation = labelOf === sinkLabel && from > 0 && isHarmful(frames, from);
    const children = detail ? [text, element("small", "", detail)] : [text];
    const className = `bar is-${owner || "none"} ${isViolation ? "violation" : ""}`;
    const bar = element("div", className, element("span", "", ...children));
    return place(bar, from, (starts[i + 1] ?? labels.length) - from, lane);
  });
}

/**
 * Render the timeline as a list for screen readers.
 *
 * @param {HTMLElement} list
 * @param {Timeline} timeline
 */
export function renderTranscript(list, timeline) {
  const { colon, comma, lanes, period } = messages();
  const items = timeline.frames.map((frame, index) => {
    const actor = lanes[/** @type {keyof typeof lanes} */ (frame.actor)];
    const call = frame.call === "pause" ? messages().paused : callText(timeline, frame, index);
    const label = sinkLabel(frame);
    const sink = [label.text, label.detail].filter(Boolean).join(comma);
    const sentences = [
      `${formatTime(frame.tick)}${comma}${actor}${colon}${call}`,
      `${lanes.leases}${colon}${leaseLabel(frame).text}`,
      `${lanes.sink}${colon}${sink}`,
    ];
    return element("li", "", sentences.join(period) + period);
  });
  list.replaceChildren(...items);
}

/**
 * @param {Timeline} timeline
 * @param {Frame} frame
 * @param {number} index
 */
function callText(timeline, frame, index) {
  const { label, comparison, result } = describeCall(
    frame,
    timeline.showEpochs,
    sinkBefore(timeline, index),
  );
  return [label, comparison, result].filter(Boolean).join(messages().colon);
}
