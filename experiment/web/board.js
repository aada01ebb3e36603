/**
 * You are the scheduler: the board on which a game is played, by hand or by itself.
 *
 * @import { Archive } from "./record.js"
 */

import { mark, show } from "./address.js";
import { isStarting } from "./frames.js";
import { drawLights } from "./lights.js";
import { Match } from "./match.js";
import { Panel } from "./panel.js";
import { isRefused } from "./phrases.js";
import { draw, tell } from "./picture.js";
import { make, rich, the } from "./rich.js";
import { advice, introduction, purpose, verdict } from "./verdict.js";
import { Ways } from "./ways.js";
import { filled, joined, time, words } from "./words.js";

const PACE = 700; // milliseconds from one move to the next where a game plays by itself
const ROOM = 7; // calls that the picture has room for from the start
const AIM = "window";
const EDGE = 12; // pixels that the picture keeps free around it

export class Board {
  /** @param {Archive} archive */
  constructor(archive) {
    this.archive = archive;
    this.match = new Match(archive, "unfenced", AIM);
    this.ways = new Ways((way) => this.begin(way, AIM));
    this.isAll = false; // all lights are shown
    this.timer = 0;
    this.hints = 0;
    this.notice = "";
    this.panel = new Panel((move) => this.change(() => this.match.play(move)));
    this.listen();
  }

  /** Let the tools do their work. */
  listen() {
    the("undo").addEventListener("click", () => this.go(this.match.at - 1));
    the("redo").addEventListener("click", () => this.go(this.match.at + 1));
    the("again").addEventListener("click", () => this.go(0));
    the("hint").addEventListener("click", () => this.hint());
    the("copy").addEventListener("click", () => this.copy());
    the("onwards").addEventListener("click", () => this.goOn());
    the("looks").addEventListener("change", () => this.change(() => {}));
    the("others").addEventListener("click", () => this.showAll());
    the("reconcile").addEventListener("change", () => {
      const [strategy, put] = this.match.name.split(".");
      const other = put.endsWith("_reconciled") ? put.split("_")[0] : `${put}_reconciled`;
      this.begin(`${strategy}.${other}`, this.match.aim);
    });
  }

  /**
   * Begin a game.
   *
   * @param {string} name
   * @param {string} aim
   */
  begin(name, aim) {
    this.change(() => {
      this.match = new Match(this.archive, name, aim);
    });
  }

  /**
   * Change the game, and show it.
   *
   * @param {() => void} how
   */
  change(how) {
    window.clearInterval(this.timer);
    the("verdict").removeAttribute("aria-busy");
    how();
    this.settle();
  }

  /** Show the game as it is now, and let the address name it. */
  settle() {
    const { match } = this;
    this.hints = 0;
    this.notice = "";
    if (match.isWon && match.aim === AIM) {
      this.ways.note(match);
    }
    this.draw();
    this.share();
  }

  /** Let the page's address name the game as it is now. */
  share() {
    const { name, letters, aim, frames } = this.match;
    const looks = isOn("looks") ? "on" : "off";
    show({ way: name, moves: letters, aim, looks, seen: mark(frames) });
  }

  /**
   * Go back or on, as far as there are steps.
   *
   * @param {number} at
   */
  go(at) {
    if (at >= 0 && at <= this.match.steps.length) {
      this.change(() => {
        this.match.at = at;
      });
    }
  }

  /**
   * Open what an address names, and say so if that is no longer what it was.
   *
   * @param {URLSearchParams} named
   */
  open(named) {
    const [name, aim] = [named.get("way") ?? "", named.get("aim") ?? AIM];
    const say = words();
    const isKnown = Object.hasOwn(this.archive.games, name) && Object.hasOwn(say.promises, aim);
    this.match = isKnown
      ? new Match(this.archive, name, aim, named.get("moves") ?? "")
      : new Match(this.archive, "unfenced", AIM);
    /** @type {HTMLInputElement} */ (the("looks")).checked = named.get("looks") === "on";
    const isOther = named.has("seen") && named.get("seen") !== mark(this.match.frames);
    this.notice = isOther ? say.changed : "";
    this.notice = this.match.left ? say.impossible : this.notice;
    this.notice = isKnown ? this.notice : say.unknown;
    this.draw();
  }

  /** Show the lights of all promises. */
  showAll() {
    this.isAll = true;
    this.draw();
    the("lights").focus({ preventScroll: true });
  }

  /**
   * Play a shortest way that breaks a promise, or one that shows why it holds.
   *
   * @param {string} name
   * @param {string} promise
   */
  demonstrate(name, promise) {
    this.begin(name, promise);
    this.match.demonstrate();
    the("play").scrollIntoView();
    the("play-name").focus({ preventScroll: true });
    if (matchMedia("(prefers-reduced-motion: reduce)").matches) {
      this.go(this.match.steps.length);
    } else {
      this.timer = window.setInterval(() => this.playOn(), PACE);
    }
  }

  /** Show the next step of a game that plays by itself; only its end is announced. */
  playOn() {
    this.match.at += 1;
    const isOver = this.match.at >= this.match.steps.length;
    the("verdict").setAttribute("aria-busy", String(!isOver));
    this.settle();
    if (isOver) {
      window.clearInterval(this.timer);
    }
  }

  /** Tell how far it is; asked again, tell the next move too. */
  hint() {
    window.clearInterval(this.timer);
    this.hints += 1;
    this.draw();
  }

  /** Copy the address, where the browser lets a page do that; it stands in the browser anyway. */
  async copy() {
    this.share();
    try {
      await navigator.clipboard.writeText(location.href);
      the("copy").textContent = words().copyDone;
    } catch {
      the("copy").textContent = words().copyFailed;
    }
  }

  /** Begin with the next strategy; its button has the focus, since the one that was pressed goes. */
  goOn() {
    this.begin(this.ways.after(this.match.strategy), AIM);
    the("strategies").scrollIntoView({ block: "nearest" });
    /** @type {HTMLElement | null} */
    const chosen = document.querySelector(".way[aria-pressed=true]");
    chosen?.focus({ preventScroll: true });
  }

  /** Show the game. */
  draw() {
    const { match, hints } = this;
    const { frames, game, state } = match;
    const plan = hints > 0 && !match.isWon ? match.plan() : null;
    const scene = {
      frames,
      start: /** @type {[any, any]} */ (game.start.map((place) => game.values[place])),
      size: Math.max(ROOM, frames.length + 1),
      rows: Math.max(1, frames.length),
      now: state.tick,
      numbered: game.isNumbered,
      operator: game.case !== "",
      beliefs: state.workers
        .map((place) => game.nodes[place])
        .map((worker) => believed(game.values[worker.belief], isStarting(game, worker))),
    };
    draw(the("play-picture"), scene);
    tell(the("play-list"), scene);
    this.follow();
    the("board").classList.toggle("has-operator", scene.operator);
    this.panel.draw(match, hints > 1 ? (plan?.[0] ?? "") : "");
    this.isAll ||= match.isWon;
    drawLights(frames, match.aim, this.isAll);
    const told = hints > 0 && !match.isWon ? advice(match, plan, hints > 1) : verdict(match);
    the("verdict").replaceChildren(...rich(joined(this.notice, told)));
    the("rule").replaceChildren(...rich(introduction(match)));
    const [asked, more] = purpose(match);
    the("purpose").replaceChildren(
      make("span", "wide", ...rich(asked)),
      words().gap,
      ...rich(more),
    );
    this.drawTools();
  }

  /** Scroll the picture, and not the page, to its last call. */
  follow() {
    const scene = the("scene");
    const last = /** @type {HTMLElement | null} */ (scene.querySelector(".new"));
    const [right, bottom] = last
      ? [last.offsetLeft + last.offsetWidth, last.offsetTop + last.offsetHeight]
      : [0, 0];
    scene.scrollTo({
      left: right + EDGE - scene.clientWidth,
      top: bottom + 2 * EDGE - scene.clientHeight, // below it stands the hour, where it is narrow
    });
  }

  /** Show which tools are of use. */
  drawTools() {
    const { match, ways } = this;
    const say = words();
    ways.draw(match.strategy);
    the("undo").setAttribute("aria-disabled", String(match.at === 0));
    the("redo").setAttribute("aria-disabled", String(match.at === match.steps.length));
    the("again").setAttribute("aria-disabled", String(match.at === 0));
    the("copy").textContent = say.copy;
    const next = ways.names.indexOf(ways.after(match.strategy)) + 1;
    the("onwards").textContent = filled(say.onwards, { n: next });
    const isTried = match.isWon || this.hints > 0 || match.frames.some(isRefused);
    const isVain = match.cell.verdict === "holds" && isTried;
    const isLast = next === 1 || match.name.includes(".");
    the("onwards").classList.toggle("hides", isLast || !(match.isWon || isVain));
    the("board").classList.toggle("has-looks", isOn("looks") || match.letters.includes("c"));
    the("reconciles").hidden = !match.name.includes(".");
    /** @type {HTMLInputElement} */ (the("reconcile")).checked = match.game.mended;
  }
}

/**
 * Say until when a worker believes that the job is its own.
 *
 * @param {[number, number] | null} belief
 * @param {boolean} waits whether it has taken the job and hasn't started
 */
function believed(belief, waits) {
  const { believes, idle, waits: unstarted } = words();
  return belief ? filled(believes, { time: time(belief[1]) }) : waits ? unstarted : idle;
}

/**
 * Tell whether a switch is on.
 *
 * @param {string} id
 */
function isOn(id) {
  return /** @type {HTMLInputElement} */ (the(id)).checked;
}
