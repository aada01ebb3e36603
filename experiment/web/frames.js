/**
 * Expand the model's compact steps into frames for display.
 *
 * @import { Frame, WorkerNode } from "./recording.js"
 * @import { Model, State, Step } from "./model.js"
 */

/**
 * Return the guarantees that are violated in a state.
 *
 * @param {Model} model
 * @param {State} state
 * @returns {string[]}
 */
export function violationsIn(model, state) {
  const stuck = model.stuck.has(`${state.leases},${state.sink}`) ? ["stuck"] : [];
  return [...model.pasts[state.history], ...stuck];
}

/**
 * Return the guarantees that are violated in a frame but not in the previous one.
 *
 * @param {Frame[]} frames
 * @param {number} index
 */
export function newViolations(frames, index) {
  const before = frames[index - 1]?.broken ?? [];
  return frames[index].broken.filter((name) => !before.includes(name));
}

/**
 * @param {Model} model
 * @param {Step} step
 * @returns {Frame}
 */
export function toFrame(model, step) {
  const { state, tick, actor } = step;
  const call = typeof step.call === "number" ? model.values[step.call] : { name: step.call };
  const node = model.nodes[state.workers["AB".indexOf(actor)]];
  return {
    tick,
    actor,
    call: call.name,
    arguments: call.arguments ?? {},
    answer: model.values[step.result],
    leases: model.values[state.leases],
    sink: model.values[state.sink],
    broken: violationsIn(model, state),
    exited: node && hasExited(node),
    pendingHolder: findPendingHolder(model, state),
  };
}

/** @param {WorkerNode} node */
function hasExited(node) {
  return Object.keys({ ...node.calls, ...node.clock }).length === 0;
}

/**
 * Return the lease holder if its `take_over` has not returned yet, and "" otherwise.
 *
 * @param {Model} model
 * @param {State} state
 */
function findPendingHolder(model, state) {
  const [row] = model.values[state.leases];
  const node = model.nodes[state.workers["AB".indexOf(row?.owner)]];
  const isHeld = row?.deadline > state.tick;
  return isHeld && node && mustSeal(model, node) ? row.owner : "";
}

/**
 * Return whether a worker has claimed the lease but has yet to seal the sink.
 *
 * @param {Model} model
 * @param {WorkerNode} node
 */
export function mustSeal(model, node) {
  return Object.keys(node.calls).some((call) => model.values[Number(call)].name === "seal");
}
