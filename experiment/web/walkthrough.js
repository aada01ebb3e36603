/**
 * The step-by-step walkthrough. The reader chooses when worker A resumes and whether fencing is on.
 * Step 0 is an overview of the whole scenario.
 *
 * @import { Frame, Recording, Scenario, Snapshot } from "./recording.js"
 */

import { readFragment, updateFragment } from "./fragment.js";
import { renderTimeline, renderTranscript } from "./timeline.js";
import { byId, element, richText } from "./dom.js";
import { format, messages } from "./messages.js";

const MAX_STEPS = 7; // six calls and the pause
const STALE_WRITE_STEP = 6; // in the default scenario
const EMPTY_STORES = /** @type {[Snapshot, Snapshot]} */ ([
  [null, null],
  [null, null],
]);

/** A scenario's key is the minute after 12:00 at which worker A resumes. */
const DEFAULT_SCENARIO = "11";

export class Walkthrough {
  /** @param {Recording["story"]} scenarios */
  constructor(scenarios) {
    this.scenarios = scenarios;
    this.step = 0;
    this.isAtEnd = false; // stored, because `lastStep` changes as soon as a scenario is selected
    this.furthestFencedStep = 0;
    this.fence = /** @type {HTMLInputElement} */ (byId("fence"));
    this.radios = /** @type {HTMLInputElement[]} */ ([
      ...byId("scenarios").querySelectorAll("input"),
    ]);
    this.fence.addEventListener("change", () => this.toggleFence());
    byId("scenarios").addEventListener("change", () =>
      this.goTo(this.isAtEnd ? this.lastStep : this.step),
    );
    byId("back").addEventListener("click", () => this.goTo(this.step - 1));
    byId("next").addEventListener("click", () => this.goTo(this.step + 1));
  }

  /** The key of the selected scenario. */
  get scenario() {
    return this.radios.find((radio) => radio.checked)?.value ?? DEFAULT_SCENARIO;
  }

  get strategy() {
    return /** @type {keyof Scenario} */ (this.fence.checked ? "fenced" : "unfenced");
  }

  get frames() {
    return withPause(this.scenarios[this.scenario][this.strategy]);
  }

  get lastStep() {
    return this.frames.length;
  }

  /**
   * Load the state from the URL fragment, using defaults for invalid values.
   *
   * @param {URLSearchParams} params
   */
  load(params) {
    const scenario = params.get("wakes") ?? DEFAULT_SCENARIO;
    const isKnown = Object.hasOwn(this.scenarios, scenario);
    for (const radio of this.radios) {
      radio.checked = radio.value === (isKnown ? scenario : DEFAULT_SCENARIO);
    }
    this.fence.checked = params.get("fence") === "on";
    this.setStep(Math.max(0, Math.trunc(Number(params.get("night"))) || 0));
  }

  /** The fenced steps define the epoch and the fence, so do not skip any that are still unread. */
  toggleFence() {
    this.goTo(this.fence.checked ? Math.min(this.step, this.furthestFencedStep) : this.step);
  }

  /** @param {number} step limited to the last step */
  setStep(step) {
    this.step = Math.min(step, this.lastStep);
    this.isAtEnd = this.step === this.lastStep;
    if (this.fence.checked) {
      this.furthestFencedStep = Math.max(this.furthestFencedStep, this.step);
    }
    this.render();
  }

  /** @param {number} step ignored if negative, and limited to the last step */
  goTo(step) {
    if (step >= 0) {
      this.setStep(step);
      document.querySelector("#story-timeline .new")?.scrollIntoView({ block: "nearest" });
      const fence = this.fence.checked ? "on" : "off";
      const show = readFragment().has("way") ? "story" : null;
      updateFragment({ night: String(this.step), fence, wakes: this.scenario, show });
    }
  }

  render() {
    const msg = messages();
    const { step, lastStep, frames, strategy } = this;
    const isOverview = step === 0;
    const timeline = toTimeline(isOverview ? frames : frames.slice(0, step), strategy, isOverview);
    renderTimeline(byId("story-timeline"), timeline);
    renderTranscript(byId("story-list"), timeline);
    byId("story-caption").replaceChildren(...richText(captions(this.scenario, strategy)[step]));
    byId("story-progress").textContent = format(msg.progress, { n: step, total: lastStep });
    byId("overview").hidden = !isOverview;
    byId("back").setAttribute("aria-disabled", String(isOverview));
    byId("next").setAttribute("aria-disabled", String(step === lastStep));
    byId("takeaway").replaceChildren(...richText(msg.takeaway));
    byId("takeaway").classList.toggle("invisible", step < lastStep);
  }

  /** Render the whole default scenario, without and with fencing, in the print-only section. */
  renderForPrint() {
    const nodes = /** @type {(keyof Scenario)[]} */ (["unfenced", "fenced"]).flatMap((strategy) => {
      const grid = element("div", "timeline");
      const frames = withPause(this.scenarios[DEFAULT_SCENARIO][strategy]);
      renderTimeline(grid, toTimeline(frames, strategy, false));
      const caption = captions(DEFAULT_SCENARIO, strategy)[STALE_WRITE_STEP];
      const heading = element("h2", "", messages().printHeadings[strategy]);
      return [heading, element("p", "", ...richText(caption)), grid];
    });
    byId("printout").replaceChildren(...nodes, element("p", "", ...richText(messages().takeaway)));
  }
}

/**
 * Return a scenario's captions, indexed by step.
 *
 * @param {string} scenario
 * @param {keyof Scenario} strategy
 */
function captions(scenario, strategy) {
  const { introSteps, pauseStep, scenarioSteps } = messages();
  return [
    ...introSteps[strategy],
    pauseStep,
    ...scenarioSteps[/** @type {"5" | "10" | "11"} */ (scenario)][strategy],
  ];
}

/**
 * @param {Frame[]} frames
 * @param {keyof Scenario} strategy
 * @param {boolean} compact
 */
function toTimeline(frames, strategy, compact) {
  return {
    frames,
    start: EMPTY_STORES,
    columns: MAX_STEPS,
    now: frames.at(-1)?.tick ?? 0,
    showEpochs: strategy === "fenced",
    hasOperator: false,
    beliefs: [],
    compact,
  };
}

/**
 * Insert worker A's pause after its first call. The recording contains only calls.
 *
 * @param {Frame[]} frames
 */
function withPause(frames) {
  const [first, ...rest] = frames;
  return [first, { ...first, call: "pause" }, ...rest];
}
