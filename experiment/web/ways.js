/**
 * The ways of working: a button for each, with the fewest moves in which its aim was reached.
 *
 * @import { Match } from "./match.js"
 */

import { make, the } from "./rich.js";
import { filled, words } from "./words.js";

export class Ways {
  /** @param {(way: string) => void} choose */
  constructor(choose) {
    /** @type {Map<string, number>} in how many moves the aim was reached, by strategy */
    this.won = new Map();
    const buttons = this.names.map((way) => {
      const button = make("button", "way");
      button.type = "button";
      button.dataset.way = way;
      button.addEventListener("click", () => choose(way));
      return button;
    });
    the("strategies").replaceChildren(...buttons);
  }

  /** The strategies, in their order. */
  get names() {
    return Object.keys(words().ways);
  }

  /**
   * Remember a game that was won.
   *
   * @param {Match} match
   */
  note({ name, wonAt }) {
    this.won.set(name, Math.min(wonAt, this.won.get(name) ?? Infinity));
  }

  /**
   * Name the strategy after this one; the first after the last.
   *
   * @param {string} way
   */
  after(way) {
    return this.names[this.names.indexOf(way) + 1] ?? this.names[0];
  }

  /**
   * Show which one is played.
   *
   * @param {string} chosen
   */
  draw(chosen) {
    const { best: say, ways } = words();
    for (const [at, button] of [...the("strategies").children].entries()) {
      const way = this.names[at];
      const [name] = ways[/** @type {keyof typeof ways} */ (way)];
      const least = this.won.get(way);
      const best = least ? [" · ", make("b", "", filled(say, { n: least }))] : [];
      button.replaceChildren(`${at + 1}. ${name}`, ...best);
      button.setAttribute("aria-pressed", String(way === chosen));
    }
  }
}
