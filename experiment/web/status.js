/**
 * The scheduler's explanatory text: rules, goal, status line and hints. A function whose sentence
 * does not apply returns "".
 *
 * @import { Frame } from "./recording.js"
 * @import { Game } from "./game.js"
 */

import { mustSeal, newViolations, toFrame, violationsIn } from "./frames.js";
import { explainViolation } from "./violations.js";
import { stepLabel } from "./panel.js";
import { compareEpochs, isAcceptedWrite, isRejectedWrite } from "./labels.js";
import { nextSteps } from "./model.js";
import { format, formatNumber, formatTime, joinSentences, messages } from "./messages.js";

/**
 * Describe the restore case if there is one, and the strategy otherwise.
 *
 * @param {Game} game
 */
export function describeRules({ strategy, model }) {
  const msg = messages();
  const [, rule] = msg.strategies[/** @type {keyof typeof msg.strategies} */ (strategy)];
  if (!model.case) {
    return rule;
  }
  const [, stores] = msg.cases[/** @type {keyof typeof msg.cases} */ (model.case)];
  return joinSentences(format(msg.restoreRule, { stores }), model.mended ? msg.reconcileRule : "");
}

/**
 * Return [headline, detail]. The goal's indicator repeats the headline, so narrow screens omit it.
 *
 * @param {Game} game
 */
export function describeGoal({ goal }) {
  const msg = messages();
  const [, guarantee] = msg.guarantees[/** @type {keyof typeof msg.guarantees} */ (goal)];
  return goal === "window"
    ? [msg.defaultGoal, msg.defaultGoalDetail]
    : ["", format(msg.otherGoal, { guarantee })];
}

/** @param {Game} game */
export function statusText(game) {
  const { frames, position, isDemo, steps } = game;
  const last = frames.at(-1);
  if (!last) {
    return position > 0 && isDeadEnd(game) ? deadEndText(game) : messages().firstStep;
  }
  const index = findViolation(game);
  if (index >= 0) {
    return joinSentences(
      explainEarlyWrite(last),
      explainViolation(game, index),
      mismatchWarning(game),
      violationCountText(game),
    );
  }
  if (isDemo && position === steps.length) {
    return joinSentences(explainGuarantee(game, last), coverageText(game));
  }
  if (isRejectedWrite(last)) {
    return joinSentences(explainRejection(last), staleComparison(last) ? impossibleText(game) : "");
  }
  return explainEarlyWrite(last) || describeProgress(game);
}

/**
 * Describe a state whose last call needs no explanation. This always applies.
 *
 * @param {Game} game
 */
function describeProgress(game) {
  if (isDeadEnd(game)) {
    return suggestRejectedWrite(game) || deadEndText(game);
  }
  const msg = messages();
  const [row] = game.model.values[game.state.leases];
  if (row?.result) {
    return format(msg.jobDone, { who: `{${row.owner}}` });
  }
  return row?.deadline ? describeHolder(game) : msg.leaseFree;
}

/**
 * Return the index of the frame to explain: the last one if it violated a guarantee, otherwise the
 * one that reached the goal, otherwise -1.
 *
 * @param {Game} game
 */
function findViolation({ goal, frames }) {
  const last = frames.length - 1;
  const isNew = newViolations(frames, last).length > 0;
  return isNew ? last : frames.findIndex((frame) => frame.broken.includes(goal));
}

/**
 * Return whether the goal has become unreachable. Restore cases are too slow to search after every
 * move, so they always return false.
 *
 * @param {Game} game
 */
function isDeadEnd(game) {
  return !game.model.case && game.cell.verdict === "broken" && !game.solve();
}

/** @param {Game} game */
function deadEndText({ goal, model }) {
  const msg = messages();
  return joinSentences(
    msg.goalUnreachable,
    goal === "window" && !model.case ? msg.requiredOrder : "",
  );
}

/**
 * Suggest a write that would be rejected, because the rejection shows why the goal is out of reach.
 *
 * @param {Game} game
 */
function suggestRejectedWrite({ model, state }) {
  const write = nextSteps(model, state).find((step) => isRejectedWrite(toFrame(model, step)));
  return write ? format(messages().tryWrite, { who: `{${write.actor}}` }) : "";
}

/**
 * At the end of a demo, state how many interleavings violate the guarantee.
 *
 * @param {Game} game
 */
function violationCountText({ goal, cell, isDemo, isWon }) {
  const msg = messages();
  const values = { n: formatNumber(cell.broken), total: formatNumber(cell.schedules) };
  return isDemo && isWon
    ? format(goal === "stuck" ? msg.violatingStates : msg.violatingInterleavings, values)
    : "";
}

/**
 * After an overwrite, name the worker whose completion would make the two stores disagree.
 *
 * @param {Game} game
 */
function mismatchWarning({ model, state }) {
  const violated = violationsIn(model, state);
  if (!violated.includes("overwrite") || violated.includes("split")) {
    return "";
  }
  const next = nextSteps(model, state).find((step) =>
    violationsIn(model, step.state).includes("split"),
  );
  return next ? format(messages().mismatchWarning, { B: `{${next.actor}}` }) : "";
}

/**
 * State how many interleavings were checked for a guarantee that holds.
 *
 * @param {Game} game
 */
function coverageText({ goal, cell }) {
  const msg = messages();
  return format(goal === "stuck" ? msg.checkedStates : msg.checkedInterleavings, {
    total: formatNumber(cell.schedules),
  });
}

/**
 * State that no interleaving reaches the goal, if that is the case.
 *
 * @param {Game} game
 */
function impossibleText(game) {
  if (game.cell.verdict !== "holds") {
    return "";
  }
  const total = formatNumber(game.cell.schedules);
  return game.goal === "window" ? format(messages().goalImpossible, { total }) : coverageText(game);
}

/**
 * Describe which worker holds the lease, or wrongly assumes that it does.
 *
 * @param {Game} game
 */
function describeHolder({ model, state }) {
  const msg = messages();
  const [row] = model.values[state.leases];
  const nodes = state.workers.map((id) => model.nodes[id]);
  const beliefs = nodes.map((node) => model.values[node.belief]);
  const values = { who: `{${row.owner}}`, time: formatTime(row.deadline) };
  const isExpired = state.tick >= row.deadline;
  const holder = "AB".indexOf(row.owner);
  const isPending = holder >= 0 && mustSeal(model, nodes[holder]);
  if (!beliefs[holder] && !isPending) {
    return isExpired ? msg.leaseFree : format(msg.leaseAbandoned, values);
  }
  if (beliefs.every(Boolean)) {
    return format(msg.bothAssumeLease, { who: row.owner === "A" ? "{B}" : "{A}" });
  }
  if (isExpired) {
    return format(msg.leaseExpired, values);
  }
  return format(isPending ? msg.mustSeal : msg.leaseHeld, values);
}

/**
 * @param {Game} game
 * @param {string[] | null} solution the result of `game.solve()`
 * @param {boolean} revealMove whether to name the next move instead of the distance to the goal
 */
export function hintText(game, solution, revealMove) {
  const { cell, model, state } = game;
  const msg = messages();
  if (cell.verdict === "holds") {
    return impossibleText(game);
  }
  if (!solution) {
    return deadEndText(game);
  }
  const next = nextSteps(model, state).find((step) => step.move === solution[0]);
  if (revealMove && next) {
    return format(msg.nextStep, { move: stepLabel(model, next) });
  }
  return solution.length === 1 ? msg.oneStepLeft : format(msg.stepsLeft, { n: solution.length });
}

/**
 * At the end of a demo, explain why the guarantee holds.
 *
 * @param {Game} game
 * @param {Frame} last
 */
function explainGuarantee({ goal }, last) {
  const reasons = messages().reasons;
  return last.call === "guard"
    ? explainRejection(last)
    : reasons[/** @type {keyof typeof reasons} */ (goal)];
}

/**
 * Return the epoch comparison of a rejected write if its epoch was too low, and null otherwise.
 *
 * @param {Frame} frame
 */
function staleComparison(frame) {
  const epochs = compareEpochs(frame, frame.sink);
  return epochs?.sign === "<" ? epochs : null;
}

/** @param {Frame} frame a rejected write */
function explainRejection(frame) {
  const { guardRejection, fenceRejection, conflictRejection } = messages();
  const epochs = staleComparison(frame);
  const values = { who: `{${frame.actor}}`, other: `{${frame.leases[0].owner}}`, ...epochs };
  if (frame.call === "write") {
    return format(epochs ? fenceRejection : conflictRejection, values);
  }
  return format(epochs ? guardRejection.superseded : guardRejection.expired, values);
}

/**
 * Explain that a write between the new holder's claim and its seal is not stale.
 *
 * @param {Frame} frame
 */
function explainEarlyWrite(frame) {
  const { actor, pendingHolder } = frame;
  return isAcceptedWrite(frame) && pendingHolder
    ? format(messages().writeBeforeSeal, { who: `{${actor}}`, other: `{${pendingHolder}}` })
    : "";
}
