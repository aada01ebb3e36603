/**
 * The state machine behind the scheduler. It looks up every result in the recording and contains no
 * lease or fence logic. Calls, results and snapshots are indexes into `model.values`.
 *
 * @import { Call, RecordedModel } from "./recording.js"
 */

/**
 * A recorded model, with its tables indexed by their comma-separated key columns.
 *
 * @typedef {Omit<RecordedModel, "stuck"> & {
 *   callTable: Map<string, number[]>,
 *   reconcileTable: Map<string, number[]>,
 *   historyTable: Map<string, number[]>,
 *   stuck: Map<string, [number, number][]>,
 *   nullId: number,
 *   operatorId: number,
 *   usesEpochs: boolean,
 * }} Model
 */

/**
 * @typedef {object} State
 * @property {number} tick
 * @property {number} leases
 * @property {number} sink
 * @property {number[]} workers each worker's index into `model.nodes`
 * @property {number} history an index into `model.pasts`
 * @property {{ leases: number | null, sink: number | null }} backups the saved snapshots
 * @property {boolean} restored whether the operator has restored the backups
 */

/**
 * @typedef {object} Step
 * @property {string} move the step in URL notation
 * @property {State} state the state after the step
 * @property {number} tick
 * @property {string} actor
 * @property {number | string} call a recorded call, or the name of a clock or operator action
 * @property {number} result
 */

/**
 * The URL notation for moves.
 *
 *     t        the clock advances by one tick
 *     A, B     the worker makes its next call
 *     Ar, Br   the worker renews its lease
 *     Ac, Bc   the worker only reads the clock or the fence
 *     l, f     the operator backs up the lease table (l) or the sink (f)
 *     p        the operator restores the backups
 */
const MOVE_PATTERN = /t|[AB][cr]?|[lfp]/g;

const NO_BACKUPS = { leases: null, sink: null };

/**
 * @param {RecordedModel} data
 * @returns {Model}
 */
export function loadModel(data) {
  const stuck = new Map(data.stuck.map(([leases, sink, calls]) => [`${leases},${sink}`, calls]));
  return {
    ...data,
    callTable: indexTable(data.made, 2),
    reconcileTable: indexTable(data.restored, 2),
    historyTable: indexTable(data.judged, 7),
    stuck,
    nullId: data.values.indexOf(null),
    operatorId: data.values.indexOf("operator"),
    usesEpochs: data.values.some((value) => value?.name === "guard" || value?.[0]?.fence > 0),
  };
}

/**
 * Build a map from a table's first `keyColumns` columns to its remaining columns.
 *
 * @param {number[][]} columns
 * @param {number} keyColumns
 * @returns {Map<string, number[]>}
 */
function indexTable(columns, keyColumns) {
  const rows = (columns[0] ?? []).map((_, i) => columns.map((column) => column[i]));
  return new Map(rows.map((row) => [row.slice(0, keyColumns).join(), row.slice(keyColumns)]));
}

/**
 * @param {Model} model
 * @returns {State}
 */
export function initialState(model) {
  const [leases, sink] = model.start;
  const { workers } = model;
  return { tick: 0, leases, sink, workers, history: 0, backups: NO_BACKUPS, restored: false };
}

/**
 * Return every step that is possible in a state.
 *
 * @param {Model} model
 * @param {State} state
 * @returns {Step[]}
 */
export function nextSteps(model, state) {
  const steps = state.workers.flatMap((_, worker) => {
    const read = readStep(model, state, worker);
    return [...callSteps(model, state, worker), ...(read ? [read] : [])];
  });
  if (state.tick < model.last) {
    const after = { ...state, tick: state.tick + 1 };
    steps.push(makeStep("t", after, "", "tick", model.nullId));
  }
  return [...steps, ...(model.case && !state.restored ? operatorSteps(model, state) : [])];
}

/**
 * Return the calls that a worker can make next. Each includes the clock and fence reads before it.
 *
 * @param {Model} model
 * @param {State} state
 * @param {number} worker an index into `state.workers`
 * @returns {Step[]}
 */
function callSteps(model, state, worker) {
  const read = readStep(model, state, worker);
  const calls = Object.keys(model.nodes[state.workers[worker]].calls).map(Number);
  const steps = calls
    .filter((call) => !isFenceRead(model.values[call]))
    .map((call) => applyCall(model, state, worker, call));
  return read ? [...steps, ...callSteps(model, read.state, worker)] : steps;
}

/**
 * Return the step in which a worker only reads the clock or the fence, or null if no read is next.
 *
 * @param {Model} model
 * @param {State} state
 * @param {number} worker an index into `state.workers`
 * @returns {Step | null}
 */
function readStep(model, state, worker) {
  const node = model.nodes[state.workers[worker]];
  const next = node.clock[state.tick];
  const actor = "AB"[worker];
  if (next !== undefined) {
    const after = { ...state, workers: state.workers.with(worker, next) };
    return makeStep(`${actor}c`, after, actor, "clock", model.nullId);
  }
  const read = Object.keys(node.calls).find((call) => isFenceRead(model.values[Number(call)]));
  return read ? { ...applyCall(model, state, worker, Number(read)), move: `${actor}c` } : null;
}

/**
 * Return whether a call is the fence read in `take_over`, which is treated like a clock read.
 *
 * @param {Call} call
 */
function isFenceRead(call) {
  return call.name === "get" && call.store === "sink";
}

/**
 * Look up a call's result and the state that follows.
 *
 * @param {Model} model
 * @param {State} state
 * @param {number} worker an index into `state.workers`
 * @param {number} call
 * @returns {Step}
 */
function applyCall(model, state, worker, call) {
  const { store, name } = model.values[call];
  const snapshot = store === "sink" ? state.sink : state.leases;
  const [result, newSnapshot] = lookUp(model.callTable, [snapshot, call]);
  const node = model.nodes[state.workers[worker]];
  const next = node.calls[call][result];
  const after = {
    ...state,
    [store]: newSnapshot,
    workers: state.workers.with(worker, next),
  };
  const beliefs = [node.belief, model.nodes[next].belief];
  const actor = "AB"[worker];
  const move = name === "renew" ? `${actor}r` : actor;
  return makeStep(move, withHistory(model, state, after, beliefs, result), actor, call, result);
}

/**
 * Return the operator's possible steps: the backups that are still missing, or else the restore.
 * The call names are hashed into URLs and must not change.
 *
 * @param {Model} model
 * @param {State} state
 * @returns {Step[]}
 */
function operatorSteps(model, state) {
  const { backups } = state;
  const steps = [];
  if (["lease", "both"].includes(model.case) && backups.leases === null) {
    const after = { ...state, backups: { ...backups, leases: state.leases } };
    steps.push(makeStep("l", after, "operator", "copy the list", model.nullId));
  }
  if (["sink", "both"].includes(model.case) && backups.sink === null) {
    const after = { ...state, backups: { ...backups, sink: state.sink } };
    steps.push(makeStep("f", after, "operator", "copy the file", model.nullId));
  }
  if (steps.length > 0) {
    return steps;
  }
  let leases = backups.leases ?? state.leases;
  let sink = backups.sink ?? state.sink;
  let result = model.nullId;
  if (model.mended) {
    [result, leases, sink] = lookUp(model.reconcileTable, [leases, sink]);
  }
  const after = { ...state, leases, sink, backups: NO_BACKUPS, restored: true };
  const next = withHistory(model, state, after, [model.operatorId, model.nullId], result);
  return [makeStep("p", next, "operator", "put back", result)];
}

/**
 * Return `after` with its history updated to include any violations that the step caused.
 *
 * @param {Model} model
 * @param {State} before
 * @param {State} after
 * @param {number[]} beliefs the actor's belief before and after the step
 * @param {number} result
 * @returns {State}
 */
function withHistory(model, before, after, beliefs, result) {
  const key = [before.history, before.tick, ...beliefs, result, after.leases, after.sink];
  return { ...after, history: model.historyTable.get(key.join())?.[0] ?? before.history };
}

/**
 * @param {Map<string, number[]>} table
 * @param {number[]} key
 * @returns {number[]}
 */
function lookUp(table, key) {
  const entry = table.get(key.join());
  if (!entry) {
    throw new Error(`no recorded result for key ${key}`);
  }
  return entry;
}

/**
 * @param {string} move
 * @param {State} state
 * @param {string} actor
 * @param {number | string} call
 * @param {number} result
 * @returns {Step}
 */
function makeStep(move, state, actor, call, result) {
  return { move, state, tick: state.tick, actor, call, result };
}

/**
 * Replay moves in URL notation up to the first impossible one. Malformed text replays nothing.
 *
 * @param {Model} model
 * @param {string} text
 * @returns {{ steps: Step[], unplayed: string }}
 */
export function replay(model, text) {
  /** @type {Step[]} */
  const steps = [];
  const moves = text.match(MOVE_PATTERN) ?? [];
  if (moves.join("") !== text) {
    return { steps, unplayed: text };
  }
  for (const move of moves) {
    const state = steps.at(-1)?.state ?? initialState(model);
    const next = nextSteps(model, state).find((step) => step.move === move);
    if (!next) {
      return { steps, unplayed: moves.slice(steps.length).join("") };
    }
    steps.push(next);
  }
  return { steps, unplayed: "" };
}
