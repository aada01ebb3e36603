/**
 * Breadth-first search over a model's states, for hints and demos.
 *
 * @import { Model, State, Step } from "./model.js"
 * @typedef {{ state: State, move: string, parent: SearchNode | null }} SearchNode
 */

import { nextSteps } from "./model.js";

/**
 * Return a shortest list of moves whose last step satisfies `isTarget`, or null if there is none.
 *
 * @param {Model} model
 * @param {State} start
 * @param {(step: Step) => boolean} isTarget
 * @returns {string[] | null}
 */
export function shortestPath(model, start, isTarget) {
  const seen = new Set([JSON.stringify(start)]);
  /** @type {SearchNode[]} */
  let frontier = [{ state: start, move: "", parent: null }];
  while (frontier.length > 0) {
    /** @type {SearchNode[]} */
    const next = [];
    for (const node of frontier) {
      for (const step of nextSteps(model, node.state)) {
        const child = { state: step.state, move: step.move, parent: node };
        if (isTarget(step)) {
          return pathTo(child);
        }
        const key = JSON.stringify(step.state);
        if (!seen.has(key)) {
          seen.add(key);
          next.push(child);
        }
      }
    }
    frontier = next;
  }
  return null;
}

/**
 * @param {SearchNode} node
 * @returns {string[]}
 */
function pathTo(node) {
  return node.parent ? [...pathTo(node.parent), node.move] : [];
}
