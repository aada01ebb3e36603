/**
 * The strategy buttons. Each shows the fewest steps in which the user has reached the goal.
 *
 * @import { Game } from "./game.js"
 */

import { byId, element } from "./dom.js";
import { format, messages } from "./messages.js";

export class StrategyPicker {
  /** @param {(strategy: string) => void} onSelect */
  constructor(onSelect) {
    /** @type {Map<string, number>} the fewest steps to the goal, by model name */
    this.bestScores = new Map();
    const buttons = this.names.map((strategy) => {
      const button = element("button", "strategy");
      button.type = "button";
      button.dataset.strategy = strategy;
      button.addEventListener("click", () => onSelect(strategy));
      return button;
    });
    byId("strategies").replaceChildren(...buttons);
  }

  /** The strategies in display order. */
  get names() {
    return Object.keys(messages().strategies);
  }

  /** @param {Game} game */
  recordWin({ name, wonAt }) {
    this.bestScores.set(name, Math.min(wonAt, this.bestScores.get(name) ?? Infinity));
  }

  /**
   * Return the following strategy, wrapping around after the last.
   *
   * @param {string} strategy
   */
  next(strategy) {
    return this.names[this.names.indexOf(strategy) + 1] ?? this.names[0];
  }

  /** @param {string} selected */
  render(selected) {
    const msg = messages();
    for (const [index, button] of [...byId("strategies").children].entries()) {
      const strategy = this.names[index];
      const [title] = msg.strategies[/** @type {keyof typeof msg.strategies} */ (strategy)];
      const best = this.bestScores.get(strategy);
      const score = best ? [" · ", element("b", "", format(msg.bestScore, { n: best }))] : [];
      button.replaceChildren(`${index + 1}. ${title}`, ...score);
      button.setAttribute("aria-pressed", String(strategy === selected));
    }
  }
}
