/**
 * One game as it stands: which way of working, which promise is to be broken, and the steps so far.
 *
 * @import { Archive, Cell, Frame } from "./record.js"
 * @import { Game, State, Step } from "./play.js"
 */

import { broken, framed } from "./frames.js";
import { isRefused } from "./phrases.js";
import { begun, moves, opened, replayed } from "./play.js";
import { way } from "./seek.js";

export class Match {
  /**
   * @param {Archive} archive
   * @param {string} name a strategy, and after a point what is put back
   * @param {string} aim the promise that is to be broken
   * @param {string} [letters] the moves so far
   */
  constructor(archive, name, aim, letters = "") {
    this.name = name;
    this.aim = aim;
    this.game = opened(archive.games[name]);
    this.cells = archive.cells;
    /** @type {Cell} */
    this.cell = this.cells[name][aim];
    const { steps, left } = replayed(this.game, letters);
    this.left = left; // what was not possible
    this.steps = steps;
    this.at = steps.length; // how many of the steps count; the others can be done again
    this.isShown = false; // it is played by itself, to show what is behind a verdict
  }

  /** The strategy, without what is put back. */
  get strategy() {
    return this.name.split(".")[0];
  }

  /** @returns {State} */
  get state() {
    return this.at > 0 ? this.steps[this.at - 1].state : begun(this.game);
  }

  /** The moves so far, as addresses have them. */
  get letters() {
    return this.done.map((made) => made.move).join("");
  }

  /** The steps that count. */
  get done() {
    return this.steps.slice(0, this.at);
  }

  /**
   * The calls so far; the clock makes none.
   *
   * @returns {Frame[]}
   */
  get frames() {
    return this.done.filter((made) => made.move !== "t").map((made) => framed(this.game, made));
  }

  /** How many moves it took to break the promise; 0 if it is whole. */
  get wonAt() {
    const { aim, game } = this;
    return this.done.findIndex((made) => broken(game, made.state).includes(aim)) + 1;
  }

  /** Whether the promise is broken. */
  get isWon() {
    return this.wonAt > 0;
  }

  /**
   * Make a move, if it is possible.
   *
   * @param {string} move
   */
  play(move) {
    const made = moves(this.game, this.state).find((one) => one.move === move);
    if (made) {
      this.steps = [...this.done, made];
      this.at += 1;
      this.isShown = false;
    }
  }

  /**
   * Find a shortest way on that breaks the promise; null if there is none.
   *
   * @returns {string[] | null}
   */
  plan() {
    const { game, aim, cell } = this;
    const isBroken = (/** @type {Step} */ made) => broken(game, made.state).includes(aim);
    return cell.verdict === "holds" ? null : way(game, this.state, isBroken);
  }

  /** Lay out a shortest game that breaks the promise, or one that shows why it holds. */
  demonstrate() {
    const { game, aim } = this;
    this.isShown = true;
    const isKept = this.cell.verdict === "holds";
    const found = isKept ? way(game, begun(game), (made) => shows(game, made, aim)) : this.plan();
    this.steps = replayed(game, (found ?? []).join("")).steps;
  }
}

/**
 * What shows that a promise holds: the older report comes, and is refused; the next number is
 * another; somebody else does the work. `first` is the first number of the night.
 *
 * @type {Record<string, (frame: Frame, first: number) => boolean>}
 */
const SHOWN = {
  window: (frame) => isRefused(frame) && rival(frame) !== "",
  overwrite: (frame) => isRefused(frame) && rival(frame) === kept(frame),
  split: (frame) => isRefused(frame) && frame.leases[0].result === (kept(frame) ?? ""),
  twice: ({ call, answer }, first) => call === "claim" && answer?.epoch > first,
  stuck: ({ call, answer, leases }, first) =>
    call === "complete" && answer && leases[0].epoch > first,
};

/**
 * Give the report that the other worker would write, if it has the job now.
 *
 * @param {Frame} frame
 */
function rival({ actor, leases: [row] }) {
  return ["A", "B"].includes(row.owner) && row.owner !== actor ? row.owner.toLowerCase() : "";
}

/**
 * Give the report that the file holds.
 *
 * @param {Frame} frame
 * @returns {string | null}
 */
function kept({ leases: [, document], sink: [row] }) {
  return row?.value ?? document;
}

/**
 * Tell whether a move shows why a promise holds.
 *
 * @param {Game} game
 * @param {Step} made
 * @param {string} promise
 */
function shows(game, made, promise) {
  if (typeof made.call !== "number" || (game.case && !made.state.restored)) {
    return false;
  }
  return SHOWN[promise](framed(game, made), game.case ? 2 : 1);
}
