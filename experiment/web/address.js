/**
 * Addresses: what stands after the page's `#` names a state, and can be sent to somebody.
 *
 *     #night=6&fence=on&wakes=11
 *     #way=fenced&moves=AttBA&aim=window&looks=on&seen=1x2y3z&lang=zh
 *
 * What a newer page adds, an older one passes over; `seen` tells whether the answers are still
 * those that were seen when the address was made.
 *
 * @import { Frame } from "./record.js"
 */

/**
 * Read the page's address.
 *
 * @returns {URLSearchParams}
 */
export function address() {
  return new URLSearchParams(location.hash.slice(1));
}

/**
 * Put a state into the page's address, as no step of its own in the browser's history; the language
 * that was chosen stays in it.
 *
 * @param {Record<string, string>} state
 */
export function show(state) {
  const lang = address().get("lang");
  const named = new URLSearchParams(lang ? { ...state, lang } : state);
  history.replaceState(null, "", `#${named}`);
}

/**
 * Give a short mark of what was answered and what the tables held, which nothing else hardly ever
 * has. What is judged broken is no part of it: there may be more promises one day.
 *
 * @param {Frame[]} frames
 */
export function mark(frames) {
  const seen = frames.map((frame) => [
    ...[frame.tick, frame.actor, frame.call, frame.arguments, frame.answer],
    ...[frame.leases, frame.sink],
  ]);
  let sum = 0;
  for (const letter of JSON.stringify(seen)) {
    sum = (Math.imul(sum, 31) + letter.charCodeAt(0)) | 0;
  }
  return (sum >>> 0).toString(36);
}
