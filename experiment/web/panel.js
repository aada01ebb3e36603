/**
 * The buttons of what can happen next; the answer comes with the move. They stay where they are: a
 * move that isn't possible now leaves its button empty.
 *
 * @import { Game, Step } from "./play.js"
 * @import { Match } from "./match.js"
 */

import { framed } from "./frames.js";
import { asks } from "./phrases.js";
import { moves } from "./play.js";
import { make, the } from "./rich.js";
import { filled, time, words } from "./words.js";

/** Each lane's moves, as addresses write them: the main one, then smaller ones. */
const LANES = {
  A: ["A", "Ar", "Ac"],
  B: ["B", "Br", "Bc"],
  operator: ["l", "f", "p"],
  clock: ["t"],
};

export class Panel {
  /** @param {(move: string) => void} play */
  constructor(play) {
    /** @type {Map<string, HTMLButtonElement>} */
    this.buttons = new Map();
    for (const [lane, names] of Object.entries(LANES)) {
      const buttons = names.map((move) => this.button(move, play));
      the("panel").append(make("div", `moves is-${lane}`, ...buttons));
    }
  }

  /**
   * Make a move's button.
   *
   * @param {string} move
   * @param {(move: string) => void} play
   */
  button(move, play) {
    const button = make("button", `move ${move.length > 1 ? "small" : ""}`);
    button.type = "button";
    button.dataset.move = move;
    button.addEventListener("click", () => play(move));
    this.buttons.set(move, button);
    return button;
  }

  /**
   * Show what can happen next.
   *
   * @param {Match} match
   * @param {string} hinted the move to point at
   */
  draw({ game, state }, hinted) {
    const possible = new Map(moves(game, state).map((made) => [made.move, made]));
    for (const [move, button] of this.buttons) {
      const made = possible.get(move);
      button.textContent = made ? labelled(game, made) : idle(possible, move);
      button.setAttribute("aria-disabled", String(!made));
      button.classList.toggle("empty", !button.textContent);
      button.classList.toggle("hinted", move === hinted);
    }
  }
}

/**
 * Say what a move is.
 *
 * @param {Game} game
 * @param {Step} made
 */
export function labelled(game, made) {
  if (made.move === "t") {
    return filled(words().passes, { time: time(made.state.tick) });
  }
  return asks(framed(game, made), made.actor === "operator" ? "" : made.actor);
}

/**
 * Say why a main button has no move.
 *
 * @param {Map<string, Step>} possible
 * @param {string} move
 */
function idle(possible, move) {
  if (move === "t") {
    return words().night;
  }
  const isOver = ![...possible.keys()].some((other) => other.startsWith(move));
  return (move === "A" || move === "B") && isOver ? filled(words().ended, { who: move }) : "";
}
