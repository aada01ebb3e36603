/**
 * The interactive scheduler: its controls, playback and rendering.
 *
 * @import { Recording, Snapshot } from "./recording.js"
 */

import { hashFrames, updateFragment } from "./fragment.js";
import { mustSeal } from "./frames.js";
import { renderIndicators } from "./indicators.js";
import { Game } from "./game.js";
import { MovePanel } from "./panel.js";
import { isRejectedWrite } from "./labels.js";
import { renderTimeline, renderTranscript } from "./timeline.js";
import { byId, element, isOnScreen, richText } from "./dom.js";
import { describeGoal, describeRules, hintText, statusText } from "./status.js";
import { StrategyPicker } from "./strategies.js";
import { UndoHistory } from "./undo.js";
import { format, formatTime, joinSentences, messages } from "./messages.js";

const PLAYBACK_INTERVAL_MS = 700;
const MIN_COLUMNS = 7;
const DEFAULT_STRATEGY = "unfenced";
const DEFAULT_GOAL = "window";
const SCENE_PADDING_PX = 12;

export class Scheduler {
  /** @param {Recording} recording */
  constructor(recording) {
    this.recording = recording;
    this.history = new UndoHistory(new Game(recording, DEFAULT_STRATEGY, DEFAULT_GOAL));
    this.picker = new StrategyPicker((strategy) => this.start(strategy, DEFAULT_GOAL));
    this.showAll = false; // whether every guarantee has an indicator, or only the goal
    this.timer = 0;
    this.hints = 0; // hints requested since the last move
    /** @type {"linkUnknown" | "linkImpossible" | "linkOutdated" | null} */
    this.linkWarning = null; // a message key, so that the text follows the language
    this.panel = new MovePanel((move) => {
      this.history.play(move);
      this.update();
    });
    this.addListeners();
  }

  get game() {
    return this.history.game;
  }

  addListeners() {
    byId("undo").addEventListener("click", () => this.undo());
    byId("redo").addEventListener("click", () => this.redo());
    byId("restart").addEventListener("click", () => this.goTo(0));
    byId("hint").addEventListener("click", () => this.showHint());
    byId("copy").addEventListener("click", () => this.copyLink());
    byId("next-strategy").addEventListener("click", () => this.startNextStrategy());
    byId("split-reads").addEventListener("change", () => this.update());
    byId("show-all").addEventListener("click", () => this.showAllIndicators());
    byId("reconcile").addEventListener("change", () => {
      const { strategy, model, goal } = this.game;
      const suffix = model.mended ? "" : "_reconciled";
      this.start(`${strategy}.${model.case}${suffix}`, goal);
    });
  }

  /**
   * Start a game, unless the current one has the same model and goal.
   *
   * @param {string} name the model name
   * @param {string} goal the guarantee to violate
   */
  start(name, goal) {
    if (name !== this.game.name || goal !== this.game.goal) {
      this.history.start(new Game(this.recording, name, goal));
      this.update();
    }
  }

  /** Stop any playback and show the result of a user action. */
  update() {
    this.stopPlayback();
    this.refresh();
  }

  stopPlayback() {
    window.clearInterval(this.timer);
    byId("status").removeAttribute("aria-busy");
  }

  /** Bring the hints, the best score, the display and the URL up to date with the game. */
  refresh() {
    const { game } = this;
    this.hints = 0;
    this.linkWarning = null;
    if (game.isWon && game.isOwnWork && game.goal === DEFAULT_GOAL) {
      this.picker.recordWin(game);
    }
    this.render();
    this.updateUrl();
  }

  updateUrl() {
    const { name, moves, goal, frames } = this.game;
    const looks = isChecked("split-reads") ? "on" : "off";
    updateFragment({ way: name, moves, aim: goal, looks, seen: hashFrames(frames), show: null });
  }

  undo() {
    if (this.history.canUndo) {
      this.history.undo();
      this.update();
    }
  }

  redo() {
    if (this.history.canRedo) {
      this.history.redo();
      this.update();
    }
  }

  /** @param {number} position the number of the current game's steps to apply */
  goTo(position) {
    this.game.position = position;
    this.update();
  }

  /**
   * Load a game from the URL fragment, with a warning if it cannot be reproduced exactly.
   *
   * @param {URLSearchParams} params
   */
  load(params) {
    this.stopPlayback();
    this.hints = 0;
    const name = params.get("way") ?? DEFAULT_STRATEGY;
    const goal = params.get("aim") ?? DEFAULT_GOAL;
    const isKnown =
      Object.hasOwn(this.recording.games, name) && Object.hasOwn(messages().guarantees, goal);
    const game = isKnown
      ? new Game(this.recording, name, goal, params.get("moves") ?? "")
      : new Game(this.recording, DEFAULT_STRATEGY, DEFAULT_GOAL);
    this.history = new UndoHistory(game);
    /** @type {HTMLInputElement} */ (byId("split-reads")).checked = params.get("looks") === "on";
    const isOutdated = params.has("seen") && params.get("seen") !== hashFrames(game.frames);
    if (!isKnown) {
      this.linkWarning = "linkUnknown";
    } else if (game.unplayed) {
      this.linkWarning = "linkImpossible";
    } else {
      this.linkWarning = isOutdated ? "linkOutdated" : null;
    }
    this.render();
  }

  /** Scroll to the scheduler, and focus it so that the keyboard continues from there. */
  reveal() {
    byId("play").scrollIntoView();
    byId("play-name").focus({ preventScroll: true });
    if (this.linkWarning || this.game.isDemo) {
      scrollToStatus();
    }
  }

  showAllIndicators() {
    this.showAll = true;
    this.render();
    byId("indicators").focus({ preventScroll: true });
  }

  /**
   * Play a shortest counterexample to a guarantee, or an example of why it holds.
   *
   * @param {string} name the model name
   * @param {string} guarantee
   */
  playDemo(name, guarantee) {
    const demo = new Game(this.recording, name, guarantee);
    demo.loadDemo();
    this.history.start(demo);
    this.update();
    if (matchMedia("(prefers-reduced-motion: reduce)").matches) {
      this.goTo(this.game.steps.length);
    } else {
      this.timer = window.setInterval(() => this.advanceDemo(), PLAYBACK_INTERVAL_MS);
    }
    this.reveal();
  }

  /** Show the demo's next step. Screen readers announce only the last one. */
  advanceDemo() {
    const isWatching = isOnScreen(byId("scene")) && isOnScreen(byId("status"));
    this.game.position += 1;
    const isAtEnd = this.game.position >= this.game.steps.length;
    byId("status").setAttribute("aria-busy", String(!isAtEnd));
    this.refresh();
    if (isWatching) {
      scrollToStatus(); // a longer text can extend below the screen
    }
    if (isAtEnd) {
      window.clearInterval(this.timer);
    }
  }

  /** The first hint shows the distance to the goal, and the second shows the next move. */
  showHint() {
    this.stopPlayback();
    this.hints += 1;
    this.render();
  }

  /** Copy the URL, or refer to the address bar if the browser denies clipboard access. */
  async copyLink() {
    this.updateUrl();
    try {
      await navigator.clipboard.writeText(location.href);
      byId("copy").textContent = messages().copyDone;
    } catch {
      byId("copy").textContent = messages().copyFailed;
    }
  }

  /** Start the next strategy and focus its button, because the pressed button disappears. */
  startNextStrategy() {
    this.start(this.picker.next(this.game.strategy), DEFAULT_GOAL);
    byId("strategies").scrollIntoView({ block: "nearest" });
    /** @type {HTMLElement | null} */
    const selected = document.querySelector(".strategy[aria-pressed=true]");
    selected?.focus({ preventScroll: true });
  }

  render() {
    const { game, hints } = this;
    const { frames, model, state } = game;
    const solution = hints > 0 && !game.isWon ? game.solve() : null;
    const timeline = {
      frames,
      start: /** @type {[Snapshot, Snapshot]} */ (model.start.map((id) => model.values[id])),
      columns: Math.max(MIN_COLUMNS, frames.length + 1),
      rows: Math.max(1, frames.length),
      now: state.tick,
      showEpochs: model.usesEpochs,
      hasOperator: model.case !== "",
      beliefs: state.workers
        .map((id) => model.nodes[id])
        .map((node) => describeBelief(model.values[node.belief], mustSeal(model, node))),
    };
    renderTimeline(byId("play-timeline"), timeline);
    renderTranscript(byId("play-list"), timeline);
    this.scrollToLastCall();
    byId("board").classList.toggle("has-operator", timeline.hasOperator);
    this.panel.render(game, hints > 1 ? (solution?.[0] ?? "") : "");
    this.showAll ||= game.isWon;
    renderIndicators(frames, game.goal, this.showAll);
    const text = hints > 0 && !game.isWon ? hintText(game, solution, hints > 1) : statusText(game);
    const warning = this.linkWarning ? messages()[this.linkWarning] : "";
    const undoTip = game.position === 0 && this.history.hasEarlierGame ? messages().undoTip : "";
    byId("status").replaceChildren(...richText(joinSentences(warning, text, undoTip)));
    byId("rule").replaceChildren(...richText(describeRules(game)));
    const [headline, detail] = describeGoal(game);
    byId("goal-text").replaceChildren(
      element("span", "wide", ...richText(headline)),
      messages().sentenceGap,
      ...richText(detail),
    );
    this.renderControls();
  }

  /** Scroll only the timeline; `scrollIntoView` would also scroll the page. */
  scrollToLastCall() {
    const scene = byId("scene");
    const last = /** @type {HTMLElement | null} */ (scene.querySelector(".new"));
    const right = last ? last.offsetLeft + last.offsetWidth : 0;
    const bottom = last ? last.offsetTop + last.offsetHeight : 0;
    scene.scrollTo({
      left: right + SCENE_PADDING_PX - scene.clientWidth,
      // On narrow screens, the current time appears below the last call.
      top: bottom + 2 * SCENE_PADDING_PX - scene.clientHeight,
    });
  }

  renderControls() {
    const { game, picker } = this;
    const msg = messages();
    picker.render(game.strategy);
    byId("undo").setAttribute("aria-disabled", String(!this.history.canUndo));
    byId("redo").setAttribute("aria-disabled", String(!this.history.canRedo));
    byId("restart").setAttribute("aria-disabled", String(game.position === 0));
    byId("copy").textContent = msg.copy;
    const next = picker.names.indexOf(picker.next(game.strategy)) + 1;
    byId("next-strategy").textContent = format(msg.nextStrategy, { n: next });
    const hasTried = game.isWon || this.hints > 0 || game.frames.some(isRejectedWrite);
    const isImpossible = game.cell.verdict === "holds" && hasTried;
    const isRestore = game.model.case !== "";
    const isLast = next === 1 || isRestore;
    byId("next-strategy").classList.toggle("invisible", isLast || !(game.isWon || isImpossible));
    byId("board").classList.toggle(
      "split-reads",
      isChecked("split-reads") || game.moves.includes("c"),
    );
    byId("reconcile-switch").hidden = !isRestore;
    /** @type {HTMLInputElement} */ (byId("reconcile")).checked = game.model.mended;
  }
}

/**
 * Describe the lease that a worker assumes it holds.
 *
 * @param {[number, number] | null} belief the lease's epoch and deadline
 * @param {boolean} isPending whether the worker has yet to seal the sink
 */
function describeBelief(belief, isPending) {
  const { assumesLease, noLease, notStarted } = messages();
  if (belief) {
    const [, deadline] = belief;
    return format(assumesLease, { time: formatTime(deadline) });
  }
  return isPending ? notStarted : noLease;
}

/** Scroll no further than is needed to show the whole status line. */
function scrollToStatus() {
  byId("status").scrollIntoView({ block: "nearest" });
}

/** @param {string} id */
function isChecked(id) {
  return /** @type {HTMLInputElement} */ (byId(id)).checked;
}
