/**
 * Labels for recorded calls, results and rows.
 *
 * @import { Frame, Snapshot } from "./recording.js"
 * @typedef {{ text: string, detail: string, owner: string }} StoreLabel `owner` selects the color
 */

import { format, formatTime, messages } from "./messages.js";

/** The worker that writes each value. The walkthrough uses "old" and "new". */
const AUTHORS = /** @type {Record<string, string>} */ ({
  a: "A",
  b: "B",
  c: "C",
  old: "A",
  new: "B",
});

/** @type {Record<string, (frame: Frame, showEpochs: boolean) => string>} */
const RESULT_LABELS = {
  claim: ({ answer }, showEpochs) => {
    const granted = showEpochs
      ? format(messages().epoch, { n: answer?.epoch })
      : messages().granted;
    return answer ? granted : messages().denied;
  },
  renew: ({ answer }) =>
    answer ? format(messages().until, { time: formatTime(answer.deadline) }) : messages().denied,
  check: ({ exited }) => (exited ? messages().invalid : messages().valid),
  fence: ({ answer }) =>
    answer ? format(messages().epoch, { n: answer.fence }) : messages().notSet,
  clock: ({ tick }) => formatTime(tick),
  write: (frame) => (isAcceptedWrite(frame) ? messages().accepted : messages().rejected),
  guard: (frame) => (isAcceptedWrite(frame) ? messages().accepted : messages().rejected),
  seal: ({ answer }) => (answer === "sealed" ? messages().recorded : messages().rejected),
  complete: ({ answer }) => (answer ? messages().recorded : messages().rejected),
  release: ({ answer }) => (answer ? messages().recorded : messages().rejected),
  "put back": ({ answer }) => (answer ? messages().reconciled : messages().finished),
};

/**
 * Return the parts of a call's description, such as "writes its report", "1 < 2" and "rejected".
 *
 * @param {Frame} frame
 * @param {boolean} showEpochs
 * @param {Snapshot} [sink] the sink before the call
 * @returns {{ label: string, comparison: string, result: string, rejected: boolean }}
 */
export function describeCall(frame, showEpochs, sink = frame.sink) {
  const msg = messages();
  const result = RESULT_LABELS[callKind(frame)]?.(frame, showEpochs) ?? msg.finished;
  const epochs = showEpochs ? compareEpochs(frame, sink) : null;
  const comparison = epochs ? `${epochs.n} ${epochs.sign} ${epochs.highest}` : "";
  const rejected = [msg.denied, msg.invalid, msg.rejected].includes(result);
  return { label: callLabel(frame, ""), comparison, result, rejected };
}

/**
 * Label a call without implying its result, as in "A claims the lease".
 *
 * @param {Frame} frame
 * @param {string} who the subject, or "" if the lane already identifies it
 */
export function callLabel(frame, who) {
  const { calls } = messages();
  return format(calls[/** @type {keyof typeof calls} */ (callKind(frame))], { who }).trim();
}

/**
 * Label a successful call, as in "A acquires the lease".
 *
 * @param {Frame} frame
 * @param {string} who the subject, or "" if the lane already identifies it
 */
export function actionLabel(frame, who) {
  const { actions } = messages();
  return format(actions[/** @type {keyof typeof actions} */ (frame.call)], { who }).trim();
}

/**
 * Return a call's message key. `get` is "check" on the lease table and "fence" on the sink.
 *
 * @param {Frame} frame
 */
function callKind({ call, answer }) {
  if (call !== "get") {
    return call;
  }
  return answer?.owner ? "check" : "fence";
}

/**
 * Compare the caller's epoch, `n`, with the sink's fence or, for `guard`, the lease table's epoch.
 * Return null if the call involves no such comparison.
 *
 * @param {Frame} frame
 * @param {Snapshot} sink the sink before the call
 */
export function compareEpochs({ call, arguments: args, leases }, sink) {
  let highest = 0;
  if (call === "write" || call === "seal") {
    highest = sink[0]?.fence;
  } else if (call === "guard") {
    highest = leases[0].epoch;
  }
  if (!highest) {
    return null;
  }
  const n = args.epoch ?? args.lease?.epoch;
  if (n < highest) {
    return { n, highest, sign: "<" };
  }
  return { n, highest, sign: n > highest ? ">" : "=" };
}

/** @param {Frame} frame */
export function isAcceptedWrite(frame) {
  return frame.answer === "written" || frame.answer === "committed";
}

/** @param {Frame} frame */
export function isRejectedWrite(frame) {
  return (frame.call === "write" || frame.call === "guard") && !isAcceptedWrite(frame);
}

/**
 * @param {Frame} frame
 * @returns {StoreLabel}
 */
export function leaseLabel({ leases: [row], tick, pendingHolder }) {
  const msg = messages();
  if (row?.result) {
    const who = AUTHORS[row.result];
    return { text: format(msg.doneBy, { who }), detail: "", owner: who };
  }
  if (!row?.deadline) {
    return { text: msg.free, detail: "", owner: "" };
  }
  const values = { who: row.owner, time: formatTime(row.deadline) };
  if (row.deadline <= tick) {
    return { text: format(msg.expired, values), detail: "", owner: "" };
  }
  return {
    text: format(msg.heldBy, values),
    detail: pendingHolder ? msg.notStarted : "",
    owner: row.owner,
  };
}

/**
 * @param {Frame} frame
 * @returns {StoreLabel}
 */
export function sinkLabel({ leases: [, document], sink: [row], broken }) {
  const msg = messages();
  const value = row?.value ?? document;
  const detail = row?.fence ? fenceLabel(row) : "";
  if (!value) {
    return { text: msg.empty, detail, owner: "" };
  }
  const owner = AUTHORS[value] ?? "";
  if (value === "new" || (value === "old" && broken.includes("overwrite"))) {
    return { text: value === "old" ? msg.staleReport : msg.newReport, detail, owner };
  }
  return { text: owner ? format(msg.report, { who: owner }) : msg.priorReport, detail, owner };
}

/**
 * Label the stored report's epoch, and the fence if it is higher.
 *
 * @param {{ fence: number, epoch: number }} row
 */
function fenceLabel({ fence, epoch }) {
  const msg = messages();
  if (epoch === fence) {
    return format(msg.epoch, { n: epoch });
  }
  return epoch
    ? format(msg.epochAndFence, { n: epoch, highest: fence })
    : format(msg.fence, { n: fence });
}
