/**
 * The buttons for the next move. Their labels do not reveal the result. An unavailable move keeps
 * an empty button, so that the layout does not shift.
 *
 * @import { Model, Step } from "./model.js"
 * @import { Game } from "./game.js"
 */

import { toFrame } from "./frames.js";
import { callLabel } from "./labels.js";
import { nextSteps } from "./model.js";
import { byId, element } from "./dom.js";
import { format, formatTime, messages } from "./messages.js";

/** Each lane's moves in URL notation, with the primary move first. */
const LANE_MOVES = {
  A: ["A", "Ar", "Ac"],
  B: ["B", "Br", "Bc"],
  operator: ["l", "f", "p"],
  clock: ["t"],
};

export class MovePanel {
  /** @param {(move: string) => void} onMove */
  constructor(onMove) {
    /** @type {Map<string, HTMLButtonElement>} */
    this.buttons = new Map();
    for (const [lane, moves] of Object.entries(LANE_MOVES)) {
      const buttons = moves.map((move) => this.addButton(move, onMove));
      byId("panel").append(element("div", `moves is-${lane}`, ...buttons));
    }
  }

  /**
   * @param {string} move
   * @param {(move: string) => void} onMove
   */
  addButton(move, onMove) {
    const button = element("button", `move ${move.length > 1 ? "small" : ""}`);
    button.type = "button";
    button.dataset.move = move;
    button.addEventListener("click", () => onMove(move));
    this.buttons.set(move, button);
    return button;
  }

  /**
   * @param {Game} game
   * @param {string} hinted the move to highlight, or ""
   */
  render({ model, state }, hinted) {
    const possible = new Map(nextSteps(model, state).map((step) => [step.move, step]));
    for (const [move, button] of this.buttons) {
      const step = possible.get(move);
      button.textContent = step ? stepLabel(model, step) : disabledLabel(possible, move);
      button.setAttribute("aria-disabled", String(!step));
      button.classList.toggle("empty", !button.textContent);
      button.classList.toggle("hinted", move === hinted);
    }
  }
}

/**
 * @param {Model} model
 * @param {Step} step
 */
export function stepLabel(model, step) {
  if (step.move === "t") {
    return format(messages().advanceClock, { time: formatTime(step.state.tick) });
  }
  return callLabel(toFrame(model, step), step.actor === "operator" ? "" : step.actor);
}

/**
 * Explain why the clock's or a worker's primary button is disabled. Return "" for other buttons.
 *
 * @param {Map<string, Step>} possible
 * @param {string} move
 */
function disabledLabel(possible, move) {
  if (move === "t") {
    return messages().clockLimit;
  }
  const exited = ![...possible.keys()].some((other) => other.startsWith(move));
  return (move === "A" || move === "B") && exited ? format(messages().exited, { who: move }) : "";
}
