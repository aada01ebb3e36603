/**
 * What a game is about and what it has come to, in words.
 *
 * @import { Frame } from "./record.js"
 * @import { Match } from "./match.js"
 */

import { broken, isStarting, newlyBroken } from "./frames.js";
import { harmed } from "./harm.js";
import { labelled } from "./panel.js";
import { compared, isAccepted, isRefused } from "./phrases.js";
import { moves } from "./play.js";
import { counted, filled, joined, time, words } from "./words.js";

/**
 * Say by which rules a game is played.
 *
 * @param {Match} match
 */
export function introduction({ strategy, game }) {
  const say = words();
  const [, rule] = say.ways[/** @type {keyof typeof say.ways} */ (strategy)];
  if (!game.case) {
    return rule;
  }
  const [, what] = say.cases[/** @type {keyof typeof say.cases} */ (game.case)];
  return joined(filled(say.restored, { what }), game.mended ? say.mended : "");
}

/**
 * Say which promise is to be broken: in one sentence that the aim's light says too, and in one more.
 *
 * @param {Match} match
 */
export function purpose({ aim }) {
  const say = words();
  const [, promise] = say.promises[/** @type {keyof typeof say.promises} */ (aim)];
  return aim === "window" ? [say.aim, say.isOld] : ["", filled(say.otherAim, { promise })];
}

/**
 * Say what a game has come to.
 *
 * @param {Match} match
 */
export function verdict(match) {
  const { frames, at, isShown, steps } = match;
  const last = frames.at(-1);
  if (!last) {
    return words().start;
  }
  const call = blamed(match);
  if (call >= 0) {
    return joined(early(last), harmed(match, call), worse(match), count(match));
  }
  if (isShown && at === steps.length) {
    return joined(why(match, last), tried(match));
  }
  if (isRefused(last)) {
    return joined(refusal(last), lower(last) ? vain(match) : "");
  }
  return early(last) || (isLost(match) ? lost(match) : situation(match));
}

/**
 * Give the place of the call that there is something to say about: the last one, if it has broken a
 * promise, and else the one that has reached the aim; or -1.
 *
 * @param {Match} match
 */
function blamed({ aim, frames }) {
  const last = frames.length - 1;
  const isNew = newlyBroken(frames, last).length > 0;
  return isNew ? last : frames.findIndex((frame) => frame.broken.includes(aim));
}

/**
 * Tell whether the aim can't be reached any more, where that is quickly found.
 *
 * @param {Match} match
 */
function isLost(match) {
  return !match.game.case && match.cell.verdict === "broken" && !match.plan();
}

/**
 * Say that the aim can't be reached any more, and by which order it could have been.
 *
 * @param {Match} match
 */
function lost({ aim, game }) {
  const say = words();
  return joined(say.lost, aim === "window" && !game.case ? say.order : "");
}

/**
 * Say how often a promise is broken, where the game was played to show that.
 *
 * @param {Match} match
 */
function count({ aim, cell, isShown, isWon }) {
  const say = words();
  const known = { n: counted(cell.broken), all: counted(cell.schedules) };
  return isShown && isWon ? filled(aim === "stuck" ? say.countStates : say.count, known) : "";
}

/**
 * Say who can make an overwritten report worse by saying that the job is done, if somebody can.
 *
 * @param {Match} match
 */
function worse({ game, state }) {
  const now = broken(game, state);
  if (!now.includes("overwrite") || now.includes("split")) {
    return "";
  }
  const next = moves(game, state).find((made) => broken(game, made.state).includes("split"));
  return next ? filled(words().worse, { B: `{${next.actor}}` }) : "";
}

/**
 * Say how much was tried where a promise holds.
 *
 * @param {Match} match
 */
function tried({ aim, cell }) {
  const say = words();
  return filled(aim === "stuck" ? say.states : say.tried, { all: counted(cell.schedules) });
}

/**
 * Say that it can't be done, where that is so.
 *
 * @param {Match} match
 */
function vain(match) {
  if (match.cell.verdict !== "holds") {
    return "";
  }
  const all = counted(match.cell.schedules);
  return match.aim === "window" ? filled(words().vain, { all }) : tried(match);
}

/**
 * Say who has the job, whether it has started, and who only believes that the job is its own.
 *
 * @param {Match} match
 */
function situation({ game, state }) {
  const say = words();
  const [row] = game.values[state.leases];
  const workers = state.workers.map((place) => game.nodes[place]);
  const beliefs = workers.map((worker) => game.values[worker.belief]);
  if (!row || row.result || !row.deadline) {
    return "";
  }
  const holder = "AB".indexOf(row.owner);
  const waits = holder >= 0 && isStarting(game, workers[holder]);
  const isBoth = beliefs.every(Boolean);
  const who = `{${"AB"[isBoth ? 1 - holder : holder]}}`;
  const mine = waits ? say.starts : say.mine;
  const text = isBoth ? say.both : state.tick < row.deadline ? mine : say.over;
  return beliefs[holder] || waits ? filled(text, { who, time: time(row.deadline) }) : "";
}

/**
 * Say how far it is to the aim, or which move is next.
 *
 * @param {Match} match
 * @param {string[] | null} plan
 * @param {boolean} isNext
 */
export function advice(match, plan, isNext) {
  const { cell, game, state } = match;
  const say = words();
  if (cell.verdict === "holds") {
    return vain(match);
  }
  if (!plan) {
    return lost(match);
  }
  const next = moves(game, state).find((made) => made.move === plan[0]);
  if (isNext && next) {
    return filled(say.next, { move: labelled(game, next) });
  }
  return plan.length === 1 ? say.hintOne : filled(say.hint, { n: plan.length });
}

/**
 * Say why a promise holds, as the game has just shown.
 *
 * @param {Match} match
 * @param {Frame} last
 */
function why({ aim }, last) {
  const say = words().why;
  return last.call === "guard" ? refusal(last) : say[/** @type {keyof typeof say} */ (aim)];
}

/**
 * Give the numbers by which a report was refused, if it was because of them.
 *
 * @param {Frame} frame
 */
function lower(frame) {
  const found = compared(frame, frame.sink);
  return found?.sign === "<" ? found : null;
}

/**
 * Say why a report was refused.
 *
 * @param {Frame} frame
 */
function refusal(frame) {
  const { guarded, overtaken } = words();
  const known = { who: `{${frame.actor}}`, other: `{${frame.leases[0].owner}}` };
  const found = lower(frame);
  const text = frame.call === "write" ? overtaken : found ? guarded.overtaken : guarded.late;
  return filled(text, { ...known, ...found });
}

/**
 * Explain a report that looks old and isn't: who has the job has not started yet.
 *
 * @param {Frame} frame
 */
function early(frame) {
  const { actor, waits } = frame;
  return isAccepted(frame) && waits
    ? filled(words().early, { who: `{${actor}}`, other: `{${waits}}` })
    : "";
}
