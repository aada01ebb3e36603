/**
 * The story: one night, gone through step by step, without the fence and with it. Who reads it
 * chooses when A wakes; before its first step, it shows how the night ends.
 *
 * @import { Archive, Frame, Half, Night } from "./record.js"
 */

import { show } from "./address.js";
import { draw, tell } from "./picture.js";
import { make, rich, the } from "./rich.js";
import { filled, words } from "./words.js";

const LONGEST = 7; // steps, and calls that the picture has room for
const START = /** @type {[Half, Half]} */ ([
  [null, null],
  [null, null],
]);

/** The night that the story is about, in minutes after 12:00. */
const WAKES = "11";

export class Story {
  /** @param {Archive["story"]} nights */
  constructor(nights) {
    this.nights = nights;
    this.step = 0;
    this.fence = /** @type {HTMLInputElement} */ (the("fence"));
    this.choices = /** @type {HTMLInputElement[]} */ ([...the("wakes").querySelectorAll("input")]);
    this.fence.addEventListener("change", () => this.go(this.step));
    the("wakes").addEventListener("change", () => this.go(this.isOver ? this.last : this.step));
    the("back").addEventListener("click", () => this.go(this.step - 1));
    the("next").addEventListener("click", () => this.go(this.step + 1));
  }

  /** When A wakes. */
  get wakes() {
    return this.choices.find((one) => one.checked)?.value ?? WAKES;
  }

  /** Whether numbers are compared. */
  get way() {
    return /** @type {keyof Night} */ (this.fence.checked ? "fenced" : "unfenced");
  }

  /** What happens in the night that was chosen. */
  get frames() {
    return slept(this.nights[this.wakes][this.way]);
  }

  /** The last step. */
  get last() {
    return this.frames.length;
  }

  /**
   * Open what an address names.
   *
   * @param {URLSearchParams} named
   */
  open(named) {
    const wakes = named.get("wakes") ?? WAKES;
    const isKnown = Object.hasOwn(this.nights, wakes);
    for (const choice of this.choices) {
      choice.checked = choice.value === (isKnown ? wakes : WAKES);
    }
    this.fence.checked = named.get("fence") === "on";
    this.step = Math.max(0, Math.min(this.last, Math.trunc(Number(named.get("night"))) || 0));
    this.isOver = this.step === this.last;
    this.draw();
  }

  /**
   * Go to a step, if there is one.
   *
   * @param {number} step
   */
  go(step) {
    if (step >= 0) {
      this.step = Math.min(step, this.last);
      this.isOver = this.step === this.last;
      this.draw();
      document.querySelector("#story-picture .new")?.scrollIntoView({ block: "nearest" });
      const fence = this.fence.checked ? "on" : "off";
      show({ night: String(this.step), fence, wakes: this.wakes });
    }
  }

  /** Show the step. */
  draw() {
    const say = words();
    const { step, last, frames, way } = this;
    const isSmall = step === 0; // how it ends
    const scene = scened(isSmall ? frames : frames.slice(0, step), way, isSmall);
    draw(the("story-picture"), scene);
    tell(the("story-list"), scene);
    the("story-says").replaceChildren(...rich(told(this.wakes, way)[step]));
    the("story-place").textContent = filled(say.place, { n: step, all: last });
    the("ending").hidden = !isSmall;
    the("back").setAttribute("aria-disabled", String(isSmall));
    the("next").setAttribute("aria-disabled", String(step === last));
    the("moral").replaceChildren(...rich(say.moral));
    the("moral").classList.toggle("hides", step < last);
  }

  /** Draw the two nights that are printed, each whole. */
  drawPaper() {
    const nights = /** @type {(keyof Night)[]} */ (["unfenced", "fenced"]).flatMap((way) => {
      const picture = make("div", "picture");
      draw(picture, scened(slept(this.nights[WAKES][way]), way, false));
      const text = make("p", "", ...rich(told(WAKES, way)[LONGEST - 1]));
      return [make("h2", "", words().printed[way]), text, picture];
    });
    the("paper").replaceChildren(...nights, make("p", "", ...rich(words().moral)));
  }
}

/**
 * Give what is told of a night, step by step.
 *
 * @param {string} wakes
 * @param {keyof Night} way
 */
function told(wakes, way) {
  const { begins, freezes, goesOn } = words();
  return [...begins[way], freezes, ...goesOn[/** @type {"5" | "10" | "11"} */ (wakes)][way]];
}

/**
 * Put a scene together.
 *
 * @param {Frame[]} frames
 * @param {keyof Night} way
 * @param {boolean} small
 */
function scened(frames, way, small) {
  const now = frames.at(-1)?.tick ?? 0;
  const known = { frames, start: START, size: LONGEST, now, beliefs: [], small };
  return { ...known, numbered: way === "fenced", operator: false };
}

/**
 * Put A's sleep, in which it makes no call, after its first one.
 *
 * @param {Frame[]} frames
 */
function slept(frames) {
  const [first, ...others] = frames;
  return [first, { ...first, call: "asleep" }, ...others];
}
