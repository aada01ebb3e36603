/**
 * What a state of a game shows: the call that led to it, the tables after it, what is broken.
 *
 * @import { Frame, Place } from "./record.js"
 * @import { Game, State, Step } from "./play.js"
 */

/**
 * Name the promises that are broken in a state.
 *
 * @param {Game} game
 * @param {State} state
 * @returns {string[]}
 */
export function broken(game, state) {
  const stuck = game.stuck.has(`${state.leases},${state.sink}`) ? ["stuck"] : [];
  return [...game.pasts[state.past], ...stuck];
}

/**
 * Name the promises that a call has broken, and none before it.
 *
 * @param {Frame[]} frames
 * @param {number} at the call's place
 */
export function newlyBroken(frames, at) {
  const before = frames[at - 1]?.broken ?? [];
  return frames[at].broken.filter((name) => !before.includes(name));
}

/**
 * Give a step as the picture shows it.
 *
 * @param {Game} game
 * @param {Step} made
 * @returns {Frame}
 */
export function framed(game, made) {
  const { state, tick, actor } = made;
  const call = typeof made.call === "number" ? game.values[made.call] : { name: made.call };
  const worker = game.nodes[state.workers["AB".indexOf(actor)]];
  return {
    tick,
    actor,
    call: call.name,
    arguments: call.arguments ?? {},
    answer: game.values[made.answer],
    leases: game.values[state.leases],
    sink: game.values[state.sink],
    broken: broken(game, state),
    ended: worker && isOver(worker),
    waits: waiting(game, state),
  };
}

/**
 * Tell whether a worker makes no more calls.
 *
 * @param {Place} worker
 */
function isOver(worker) {
  return Object.keys({ ...worker.calls, ...worker.clock }).length === 0;
}

/**
 * Name the worker that has the job by the list, and hasn't started: it has not been told yet.
 *
 * @param {Game} game
 * @param {State} state
 */
function waiting(game, state) {
  const [row] = game.values[state.leases];
  const worker = game.nodes[state.workers["AB".indexOf(row?.owner)]];
  const isHeld = row?.deadline > state.tick;
  return isHeld && worker && isStarting(game, worker) ? row.owner : "";
}

/**
 * Tell whether a worker has taken the job, and shows the file its number before it starts.
 *
 * @param {Game} game
 * @param {Place} worker
 */
export function isStarting(game, worker) {
  return Object.keys(worker.calls).some((call) => game.values[Number(call)].name === "seal");
}
