/**
 * A game is played by putting recorded answers together. Nothing here decides what a lease table
 * or a sink would say.
 *
 * @import { Call, Entries } from "./record.js"
 *
 * @typedef {Omit<Entries, "made" | "restored" | "judged" | "stuck"> & {
 *   made: Map<string, number[]>, restored: Map<string, number[]>, judged: Map<string, number[]>,
 *   stuck: Map<string, [number, number][]>, nothing: number, operator: number,
 *   isNumbered: boolean }} Game `isNumbered`: numbers are compared
 * @typedef {{ tick: number, leases: number, sink: number, workers: number[], past: number,
 *   saved: (number | null)[], restored: boolean }} State
 * @typedef {{ move: string, state: State, tick: number, actor: string, call: number | string,
 *   answer: number }} Step `call` is a recorded one by its number, or what isn't one by its name
 */

/** How a move is written: the clock's, a worker's, or one of whoever puts backups back. */
const MOVE = /t|[AB][cr]?|[lfp]/g;

/**
 * Make a game of its entries.
 *
 * @param {Entries} entries
 * @returns {Game}
 */
export function opened(entries) {
  const stuck = new Map(entries.stuck.map(([leases, sink, calls]) => [`${leases},${sink}`, calls]));
  return {
    ...entries,
    made: keyed(entries.made, 2),
    restored: keyed(entries.restored, 2),
    judged: keyed(entries.judged, 7),
    stuck,
    nothing: entries.values.indexOf(null),
    operator: entries.values.indexOf("operator"),
    isNumbered: entries.values.some((value) => value?.name === "guard" || value?.[0]?.fence > 0),
  };
}

/**
 * Turn columns into a map from the first ones to the others.
 *
 * @param {number[][]} columns
 * @param {number} keys
 * @returns {Map<string, number[]>}
 */
function keyed(columns, keys) {
  const rows = (columns[0] ?? []).map((_, place) => columns.map((column) => column[place]));
  return new Map(rows.map((row) => [row.slice(0, keys).join(), row.slice(keys)]));
}

/**
 * Give the state in which a game begins.
 *
 * @param {Game} game
 * @returns {State}
 */
export function begun(game) {
  const [leases, sink] = game.start;
  const none = { past: 0, saved: [null, null], restored: false };
  return { tick: 0, leases, sink, workers: game.workers, ...none };
}

/**
 * Give everything that can happen next.
 *
 * @param {Game} game
 * @param {State} state
 * @returns {Step[]}
 */
export function moves(game, state) {
  const found = state.workers.flatMap((_, place) => {
    const look = looked(game, state, place);
    return [...calls(game, state, place), ...(look ? [look] : [])];
  });
  if (state.tick < game.last) {
    const after = { ...state, tick: state.tick + 1 };
    found.push(step("t", after, "", "tick", game.nothing));
  }
  return [...found, ...(game.case && !state.restored ? restores(game, state) : [])];
}

/**
 * Give the calls that a worker can make next; it looks at the clock and at the fence on the way.
 *
 * @param {Game} game
 * @param {State} state
 * @param {number} place
 * @returns {Step[]}
 */
function calls(game, state, place) {
  const look = looked(game, state, place);
  const known = Object.keys(game.nodes[state.workers[place]].calls).map(Number);
  const made = known
    .filter((call) => !isLook(game.values[call]))
    .map((call) => called(game, state, place, call));
  return look ? [...made, ...calls(game, look.state, place)] : made;
}

/**
 * Let a worker look at the clock, or at the sink's fence, and do no more.
 *
 * @param {Game} game
 * @param {State} state
 * @param {number} place
 * @returns {Step | null}
 */
function looked(game, state, place) {
  const worker = game.nodes[state.workers[place]];
  const read = worker.clock[state.tick];
  const name = "AB"[place];
  if (read !== undefined) {
    const after = { ...state, workers: state.workers.with(place, read) };
    return step(`${name}c`, after, name, "clock", game.nothing);
  }
  const look = Object.keys(worker.calls).find((call) => isLook(game.values[Number(call)]));
  return look ? { ...called(game, state, place, Number(look)), move: `${name}c` } : null;
}

/**
 * Tell whether a call is `take_over`'s look at the fence, which is no move of its own.
 *
 * @param {Call} call
 */
function isLook(call) {
  return call.name === "get" && call.store === "sink";
}

/**
 * Make a call: look its answer up, and what follows from that.
 *
 * @param {Game} game
 * @param {State} state
 * @param {number} place
 * @param {number} call
 * @returns {Step}
 */
function called(game, state, place, call) {
  const { store, name } = game.values[call];
  const half = store === "sink" ? state.sink : state.leases;
  const [answer, left] = entry(game.made, [half, call]);
  const worker = game.nodes[state.workers[place]];
  const next = worker.calls[call][answer];
  const after = {
    ...state,
    [store]: left,
    workers: state.workers.with(place, next),
  };
  const beliefs = [worker.belief, game.nodes[next].belief];
  const move = "AB"[place] + (name === "renew" ? "r" : "");
  return step(move, judged(game, state, after, beliefs, answer), "AB"[place], call, answer);
}

/**
 * Give what whoever restores can do next: copy what will be put back, then put it back.
 *
 * @param {Game} game
 * @param {State} state
 * @returns {Step[]}
 */
function restores(game, state) {
  const wanted = ["lease", "sink"].map((name) => game.case === name || game.case === "both");
  const missing = [0, 1].filter((place) => wanted[place] && state.saved[place] === null);
  if (missing.length > 0) {
    return missing.map((place) => {
      const saved = state.saved.with(place, [state.leases, state.sink][place]);
      const call = ["copy the list", "copy the file"][place];
      return step("lf"[place], { ...state, saved }, "operator", call, game.nothing);
    });
  }
  let [leases, sink] = [state.saved[0] ?? state.leases, state.saved[1] ?? state.sink];
  let answer = game.nothing;
  if (game.mended) {
    [answer, leases, sink] = entry(game.restored, [leases, sink]);
  }
  const after = { ...state, leases, sink, saved: [null, null], restored: true };
  const left = judged(game, state, after, [game.operator, game.nothing], answer);
  return [step("p", left, "operator", "put back", answer)];
}

/**
 * Look up what a move has broken.
 *
 * @param {Game} game
 * @param {State} before
 * @param {State} after
 * @param {number[]} beliefs
 * @param {number} answer
 * @returns {State}
 */
function judged(game, before, after, beliefs, answer) {
  const key = [before.past, before.tick, ...beliefs, answer, after.leases, after.sink];
  return { ...after, past: game.judged.get(key.join())?.[0] ?? before.past };
}

/**
 * Look an entry up that must be there.
 *
 * @param {Map<string, number[]>} entries
 * @param {number[]} key
 * @returns {number[]}
 */
function entry(entries, key) {
  const found = entries.get(key.join());
  if (!found) {
    throw new Error(`no recorded result for key ${key}`);
  }
  return found;
}

/**
 * Put a step together.
 *
 * @param {string} move
 * @param {State} state
 * @param {string} actor
 * @param {number | string} call
 * @param {number} answer
 * @returns {Step}
 */
function step(move, state, actor, call, answer) {
  return { move, state, tick: state.tick, actor, call, answer };
}

/**
 * Play moves as an address has them, as far as they are possible.
 *
 * @param {Game} game
 * @param {string} text
 * @returns {{ steps: Step[], left: string }}
 */
export function replayed(game, text) {
  /** @type {Step[]} */
  const steps = [];
  const wanted = text.match(MOVE) ?? [];
  if (wanted.join("") !== text) {
    return { steps, left: text };
  }
  for (const move of wanted) {
    const state = steps.at(-1)?.state ?? begun(game);
    const found = moves(game, state).find((one) => one.move === move);
    if (!found) {
      return { steps, left: wanted.slice(steps.length).join("") };
    }
    steps.push(found);
  }
  return { steps, left: "" };
}
