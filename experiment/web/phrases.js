/**
 * Recorded calls and rows in everyday words.
 *
 * @import { Frame, Half } from "./record.js"
 * @typedef {{ text: string, more: string, whose: string }} Told
 */

import { filled, time, words } from "./words.js";

/** Whose work a value is. */
const AUTHORS = /** @type {Record<string, string>} */ ({
  a: "A",
  b: "B",
  c: "C",
  old: "A",
  new: "B",
});

/**
 * How the answer to each call reads.
 *
 * @type {Record<string, (frame: Frame, numbered: boolean) => string>}
 */
const ANSWERS = {
  claim: ({ answer }, numbered) => {
    const granted = numbered ? filled(words().number, { n: answer?.epoch }) : words().yes;
    return answer ? granted : words().no;
  },
  renew: ({ answer }) =>
    answer ? filled(words().until, { time: time(answer.deadline) }) : words().no,
  check: ({ ended }) => (ended ? words().invalid : words().valid),
  fence: ({ answer }) => (answer ? filled(words().number, { n: answer.fence }) : words().nothing),
  clock: ({ tick }) => time(tick),
  write: (frame) => (isAccepted(frame) ? words().accepted : words().refused),
  guard: (frame) => (isAccepted(frame) ? words().accepted : words().refused),
  seal: ({ answer }) => (answer === "sealed" ? words().noted : words().refused),
  complete: ({ answer }) => (answer ? words().noted : words().refused),
  release: ({ answer }) => (answer ? words().noted : words().refused),
  "put back": ({ answer }) => (answer ? words().reconciled : words().finished),
};

/**
 * Say what was asked, which numbers were compared, what the answer was, and whether it was a no.
 *
 * @param {Frame} frame
 * @param {boolean} numbered whether the number on a lease matters
 * @param {Half} [sink] what the file held before the call
 * @returns {{ asked: string, numbers: string, answer: string, refused: boolean }}
 */
export function phrase(frame, numbered, sink = frame.sink) {
  const say = words();
  const answer = ANSWERS[kind(frame)]?.(frame, numbered) ?? say.finished;
  const found = numbered ? compared(frame, sink) : null;
  const numbers = found ? `${found.n} ${found.sign} ${found.seen}` : "";
  const refused = [say.no, say.invalid, say.refused].includes(answer);
  return { asked: asks(frame, ""), numbers, answer, refused };
}

/**
 * Say what somebody asks for.
 *
 * @param {Frame} frame
 * @param {string} who empty where it is seen who asks
 */
export function asks(frame, who) {
  const { calls } = words();
  return filled(calls[/** @type {keyof typeof calls} */ (kind(frame))], { who }).trim();
}

/**
 * Say what somebody did.
 *
 * @param {Frame} frame
 * @param {string} who empty where it is seen who did it
 */
export function does(frame, who) {
  const { did } = words();
  return filled(did[/** @type {keyof typeof did} */ (frame.call)], { who }).trim();
}

/**
 * Tell the looks apart: at the list, and at the file's number.
 *
 * @param {Frame} frame
 */
function kind({ call, answer }) {
  return call === "get" ? (answer?.owner ? "check" : "fence") : call;
}

/**
 * Give the two numbers that a call's answer hangs on: the worker's, and the highest that the file
 * has seen before, or that the list has; null where none is compared.
 *
 * @param {Frame} frame
 * @param {Half} sink what the file held before the call
 */
export function compared({ call, arguments: asked, leases }, sink) {
  const isFile = call === "write" || call === "seal";
  const seen = isFile ? sink[0]?.fence : call === "guard" ? leases[0].epoch : 0;
  const n = asked.epoch ?? asked.lease?.epoch;
  return seen ? { n, seen, sign: n < seen ? "<" : n > seen ? ">" : "=" } : null;
}

/**
 * Tell whether a call was a write that was accepted.
 *
 * @param {Frame} frame
 */
export function isAccepted(frame) {
  return frame.answer === "written" || frame.answer === "committed";
}

/**
 * Tell whether a call was a write that was refused.
 *
 * @param {Frame} frame
 */
export function isRefused(frame) {
  return (frame.call === "write" || frame.call === "guard") && !isAccepted(frame);
}

/**
 * Say what the job list holds, and whose colour it has.
 *
 * @param {Frame} frame
 * @returns {Told}
 */
export function inList({ leases: [row], tick, waits }) {
  const say = words();
  if (row?.result) {
    const who = AUTHORS[row.result];
    return { text: filled(say.done, { who }), more: "", whose: who };
  }
  if (!row?.deadline) {
    return { text: say.free, more: "", whose: "" };
  }
  const known = { who: row.owner, time: time(row.deadline) };
  if (row.deadline <= tick) {
    return { text: filled(say.expired, known), more: "", whose: "" };
  }
  return { text: filled(say.holds, known), more: waits ? say.waits : "", whose: row.owner };
}

/**
 * Say what the file holds, and whose colour it has.
 *
 * @param {Frame} frame
 * @returns {Told}
 */
export function inFile({ leases: [, document], sink: [row], broken }) {
  const say = words();
  const value = row?.value ?? document;
  const more = row?.fence ? stamped(row) : "";
  if (!value) {
    return { text: say.empty, more, whose: "" };
  }
  const whose = AUTHORS[value] ?? "";
  if (value === "new" || (value === "old" && broken.includes("overwrite"))) {
    return { text: value === "old" ? say.old : say.new, more, whose };
  }
  return { text: whose ? filled(say.report, { who: whose }) : say.earlier, more, whose };
}

/**
 * Say which numbers the file keeps: the report's, and a higher one that it has seen.
 *
 * @param {{ fence: number, epoch: number }} row
 */
function stamped({ fence, epoch }) {
  const say = words();
  if (epoch === fence) {
    return filled(say.number, { n: epoch });
  }
  return filled(epoch ? say.passed : say.knows, { n: epoch || fence, seen: fence });
}
