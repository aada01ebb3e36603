/**
 * Explain how a call violated a guarantee, and what would have prevented it.
 *
 * @import { Frame } from "./recording.js"
 * @import { Game } from "./game.js"
 * @import { Model, State } from "./model.js"
 */

import { newViolations } from "./frames.js";
import { actionLabel, describeCall, isAcceptedWrite } from "./labels.js";
import { format, joinSentences, messages } from "./messages.js";

/** When a call violates several of these guarantees, only the first is explained. */
const BY_SEVERITY = ["split", "overwrite", "window", "twice", "stuck"];

/**
 * @param {Game} game
 * @param {number} index the frame of the offending call
 */
export function explainViolation(game, index) {
  const { goal, frames, model, isDemo, wonAt } = game;
  const msg = messages();
  const frame = frames[index];
  const { state } = game.calls[index]; // later steps may have changed `game.state`
  const violated = newViolations(frames, index);
  const order = ["window", "late"].includes(goal) ? BY_SEVERITY : [goal, ...BY_SEVERITY];
  const worst = order.find((name) => violated.includes(name));
  const late = worst
    ? msg.alsoLate
    : joinSentences(format(msg.violations.late, placeholders(frame)), msg.remedies.none);
  return joinSentences(
    violated.includes(goal) && !isDemo ? format(msg.goalReachedIn, { n: wonAt }) : "",
    worst ? describeEffect(worst, frame) : "",
    worst === "stuck" ? describeStuck(model, state, frame) : "",
    worst ? describeRemedy(game, worst, frame) : "",
    violated.includes("late") ? late : "",
    worst && model.case && !state.restored ? msg.alsoWithoutRestore : "",
  );
}

/**
 * @param {string} guarantee
 * @param {Frame} frame
 */
function describeEffect(guarantee, frame) {
  const templates = messages().violations;
  const text = format(
    templates[/** @type {keyof typeof templates} */ (guarantee)],
    placeholders(frame),
  );
  return `!!${text}!!`;
}

/**
 * List the calls and results of a new worker, C, that runs alone and fails to complete the job.
 *
 * @param {Model} model
 * @param {State} state the state from which C starts
 * @param {Frame} frame
 */
function describeStuck(model, state, frame) {
  const { colon, comma, period } = messages();
  const calls = model.stuck.get(`${state.leases},${state.sink}`) ?? [];
  const parts = calls.map(([callId, resultId]) => {
    const attempt = { ...frame, call: model.values[callId], answer: model.values[resultId] };
    const { label, result } = describeCall(attempt, true);
    return `${label}${colon}${result}`;
  });
  return `{C}${colon}${parts.join(comma)}${period}`.trim();
}

/**
 * State the cause, and look up a strategy that prevents it in the recorded verdicts.
 *
 * @param {Game} game
 * @param {string} guarantee
 * @param {Frame} frame
 */
function describeRemedy({ cells, model, name, strategy }, guarantee, frame) {
  const { causes, remedies } = messages();
  const holdsIn = (/** @type {string} */ other) => cells[other]?.[guarantee].verdict === "holds";
  if (model.case && !model.mended) {
    return holdsIn(`${name}_reconciled`) ? remedies.reconcile : remedies.both;
  }
  const cause = isAcceptedWrite(frame) ? causes[/** @type {keyof typeof causes} */ (strategy)] : "";
  const remedy = holdsIn("fenced") ? remedies.fenced : remedies.sealed;
  return format(joinSentences(cause ?? "", remedy), placeholders(frame));
}

/**
 * Return the placeholder values for a message about a call.
 *
 * @param {Frame} frame
 */
function placeholders(frame) {
  const [who, other] = frame.actor === "A" ? ["{A}", "{B}"] : ["{B}", "{A}"];
  return { who, other, action: actionLabel(frame, who) };
}
