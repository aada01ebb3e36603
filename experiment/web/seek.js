/**
 * The search for a way on, by playing everything that can follow.
 *
 * @import { Game, State, Step } from "./play.js"
 * @typedef {{ state: State, move: string, before: Trail | null }} Trail
 */

import { moves } from "./play.js";

/**
 * Find a shortest way on to what is looked for, by trying everything; null if there is none.
 *
 * @param {Game} game
 * @param {State} from
 * @param {(after: Step, before: State) => boolean} isFound
 * @returns {string[] | null}
 */
export function way(game, from, isFound) {
  const seen = new Set([JSON.stringify(from)]);
  /** @type {Trail[]} */
  let front = [{ state: from, move: "", before: null }];
  while (front.length > 0) {
    /** @type {Trail[]} */
    const next = [];
    for (const trail of front) {
      for (const made of moves(game, trail.state)) {
        const after = { state: made.state, move: made.move, before: trail };
        if (isFound(made, trail.state)) {
          return walked(after);
        }
        const key = JSON.stringify(made.state);
        if (!seen.has(key)) {
          seen.add(key);
          next.push(after);
        }
      }
    }
    front = next;
  }
  return null;
}

/**
 * Give the moves of a trail.
 *
 * @param {Trail} trail
 * @returns {string[]}
 */
function walked(trail) {
  return trail.before ? [...walked(trail.before), trail.move] : [];
}
