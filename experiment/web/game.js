/**
 * A game in the scheduler: a model, a guarantee to violate, and the steps taken so far.
 *
 * @import { Cell, Frame, Recording } from "./recording.js"
 * @import { Model, State, Step } from "./model.js"
 */

import { toFrame, violationsIn } from "./frames.js";
import { isRejectedWrite } from "./labels.js";
import { initialState, loadModel, nextSteps, replay } from "./model.js";
import { shortestPath } from "./search.js";

export class Game {
  /**
   * @param {Recording} recording
   * @param {string} name the model name, such as `fenced` or `fenced.sink`
   * @param {string} goal the guarantee to violate
   * @param {string} [moves] moves to replay, in URL notation
   */
  constructor(recording, name, goal, moves = "") {
    this.name = name;
    this.goal = goal;
    this.model = loadModel(recording.games[name]);
    this.cells = recording.cells;
    /** @type {Cell} */
    this.cell = this.cells[name][goal];
    const { steps, unplayed } = replay(this.model, moves);
    this.unplayed = unplayed; // the part of `moves` that could not be replayed
    this.steps = steps;
    this.position = steps.length; // the number of applied steps; the rest can be redone
    this.isDemo = false; // whether the steps come from loadDemo() instead of the user
    this.isOwnWork = false; // whether the user chose every step, with none from a link or a demo
  }

  get strategy() {
    return this.name.split(".")[0];
  }

  /** @returns {State} */
  get state() {
    return this.position > 0 ? this.steps[this.position - 1].state : initialState(this.model);
  }

  /** The applied steps in URL notation. */
  get moves() {
    return this.applied.map((step) => step.move).join("");
  }

  get applied() {
    return this.steps.slice(0, this.position);
  }

  /** The applied steps, except clock ticks. */
  get calls() {
    return this.applied.filter((step) => step.move !== "t");
  }

  /**
   * One frame for each of `calls`.
   *
   * @returns {Frame[]}
   */
  get frames() {
    return this.calls.map((step) => toFrame(this.model, step));
  }

  /** The number of steps it took to reach the goal, or 0 if it has not been reached. */
  get wonAt() {
    const { goal, model } = this;
    return this.applied.findIndex((step) => violationsIn(model, step.state).includes(goal)) + 1;
  }

  get isWon() {
    return this.wonAt > 0;
  }

  /**
   * Apply a move and discard the redo history. An impossible move is ignored.
   *
   * @param {string} move
   * @returns {boolean} whether the move was possible
   */
  play(move) {
    const next = nextSteps(this.model, this.state).find((step) => step.move === move);
    if (next) {
      this.isOwnWork ||= this.position === 0;
      this.steps = [...this.applied, next];
      this.position += 1;
      this.isDemo = false;
    }
    return Boolean(next);
  }

  /**
   * Return a shortest list of moves from the current state to the goal, or null if there is none.
   *
   * @returns {string[] | null}
   */
  solve() {
    const { model, goal, cell } = this;
    const violates = (/** @type {Step} */ step) => violationsIn(model, step.state).includes(goal);
    return cell.verdict === "holds" ? null : shortestPath(model, this.state, violates);
  }

  /** Load a shortest counterexample, or an example of why the guarantee holds, into a new game. */
  loadDemo() {
    const { model, goal } = this;
    this.isDemo = true;
    const holds = this.cell.verdict === "holds";
    const path = holds
      ? shortestPath(model, initialState(model), (step) => illustrates(model, step, goal))
      : this.solve();
    this.steps = replay(model, (path ?? []).join("")).steps;
  }
}

/**
 * For each guarantee, a predicate for a call that shows why it holds: a stale write is rejected,
 * the next claim gets a higher epoch, or a later holder completes the job.
 *
 * @type {Record<string, (frame: Frame, firstEpoch: number) => boolean>}
 */
const ILLUSTRATIONS = {
  window: (frame) => isRejectedWrite(frame) && rivalReport(frame) !== "",
  overwrite: (frame) => isRejectedWrite(frame) && rivalReport(frame) === storedReport(frame),
  split: (frame) =>
    isRejectedWrite(frame) && frame.leases[0].result === (storedReport(frame) ?? ""),
  twice: ({ call, answer }, firstEpoch) => call === "claim" && answer?.epoch > firstEpoch,
  stuck: ({ call, answer, leases }, firstEpoch) =>
    call === "complete" && answer && leases[0].epoch > firstEpoch,
};

/**
 * Return the value that the other worker writes if it owns the lease, and "" otherwise.
 *
 * @param {Frame} frame
 */
function rivalReport({ actor, leases: [row] }) {
  return ["A", "B"].includes(row.owner) && row.owner !== actor ? row.owner.toLowerCase() : "";
}

/**
 * Return the report in the sink or, for the guarded strategy, in the lease database.
 *
 * @param {Frame} frame
 * @returns {string | null}
 */
function storedReport({ leases: [, document], sink: [row] }) {
  return row?.value ?? document;
}

/**
 * Return whether a step shows why a guarantee holds. In a restore case, it must follow the restore.
 *
 * @param {Model} model
 * @param {Step} step
 * @param {string} guarantee
 */
function illustrates(model, step, guarantee) {
  if (typeof step.call !== "number" || (model.case && !step.state.restored)) {
    return false;
  }
  const firstEpoch = model.case ? 2 : 1; // restore cases start after an earlier lease
  return ILLUSTRATIONS[guarantee](toFrame(model, step), firstEpoch);
}
