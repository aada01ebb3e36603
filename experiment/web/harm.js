/**
 * Which call has broken a promise, and what would have stopped it.
 *
 * @import { Frame } from "./record.js"
 * @import { Match } from "./match.js"
 */

import { newlyBroken } from "./frames.js";
import { does, isAccepted, phrase } from "./phrases.js";
import { filled, joined, words } from "./words.js";

/** What a call is blamed for, if it has broken several promises. */
const WORST = ["split", "overwrite", "window", "twice", "stuck"];

/**
 * Say which harm a call has done, and what would have stopped it.
 *
 * @param {Match} match
 * @param {number} at the call's place
 */
export function harmed(match, at) {
  const { aim, frames, game, isShown, state, wonAt } = match;
  const say = words();
  const frame = frames[at];
  const fresh = newlyBroken(frames, at);
  const order = ["window", "late"].includes(aim) ? WORST : [aim, ...WORST];
  const worst = order.find((name) => fresh.includes(name));
  const late = worst ? say.lateToo : joined(filled(say.harm.late, who(frame)), say.cure.none);
  return joined(
    fresh.includes(aim) && !isShown ? filled(say.won, { n: wonAt }) : "",
    worst ? joined(harm(match, worst, frame), cure(match, worst, frame)) : "",
    fresh.includes("late") ? late : "",
    worst && game.case && !state.restored ? say.already : "",
  );
}

/**
 * Say which harm a call has done.
 *
 * @param {Match} match
 * @param {string} promise
 * @param {Frame} frame
 */
function harm(match, promise, frame) {
  const say = words().harm;
  const told = filled(say[/** @type {keyof typeof say} */ (promise)], who(frame));
  return joined(`!!${told}!!`, promise === "stuck" ? alone(match, frame) : "");
}

/**
 * Say what a newcomer tried alone, and what it was answered.
 *
 * @param {Match} match
 * @param {Frame} frame
 */
function alone({ game, state }, frame) {
  const { colon, comma, stop } = words();
  const tries = game.stuck.get(`${state.leases},${state.sink}`) ?? [];
  const told = tries.map(([call, given]) => {
    const made = { ...frame, call: game.values[call], answer: game.values[given] };
    const { asked, answer } = phrase(made, true);
    return `${asked}${colon}${answer}`;
  });
  return `{C}${colon}${told.join(comma)}${stop}`.trim();
}

/**
 * Say why it was possible, and which way of working would have prevented it: by the tables.
 *
 * @param {Match} match
 * @param {string} promise
 * @param {Frame} frame
 */
function cure({ cells, game, name, strategy }, promise, frame) {
  const { because, cure: say } = words();
  const holds = (/** @type {string} */ way) => cells[way]?.[promise].verdict === "holds";
  if (game.case && !game.mended) {
    return holds(`${name}_reconciled`) ? say.reconcile : say.both;
  }
  const reason = isAccepted(frame) && because[/** @type {keyof typeof because} */ (strategy)];
  return filled(joined(reason || "", holds("fenced") ? say.fenced : say.sealed), who(frame));
}

/**
 * Name who made a call, the other worker, and what was done.
 *
 * @param {Frame} frame
 */
function who(frame) {
  const [actor, other] = frame.actor === "A" ? ["{A}", "{B}"] : ["{B}", "{A}"];
  return { who: actor, other, did: does(frame, actor) };
}
