/**
 * A light for each promise, the first for the one that is to be broken. One that goes out says by
 * which call.
 *
 * @import { Frame } from "./record.js"
 */

import { does } from "./phrases.js";
import { make, the } from "./rich.js";
import { filled, time, words } from "./words.js";

/**
 * Draw the lights.
 *
 * @param {Frame[]} frames
 * @param {string} aim the promise that is to be broken
 * @param {boolean} isAll whether the others are shown, too
 */
export function drawLights(frames, aim, isAll) {
  const { aims, notYet, promises, reached } = words();
  const lights = Object.entries(promises).map(([promise, [short, long]]) => {
    const out = frames.find((frame) => frame.broken.includes(promise));
    const isAim = promise === aim;
    const text = isAim ? aims[/** @type {keyof typeof aims} */ (promise)] : short;
    const sign = make("b", "", isAim ? (out ? "●" : "○") : out ? "✗" : "✓");
    sign.setAttribute("aria-hidden", "true");
    const light = make("li", `light ${promise} ${out ? "out" : ""} ${isAim ? "aim" : ""}`, sign);
    const told = out ? by(out, isAim ? reached : words().by) : isAim ? notYet : "";
    light.append(make("span", "", text), make("small", "", told));
    light.title = long;
    return light;
  });
  const place = Object.keys(promises).indexOf(aim);
  the("aim").replaceChildren(...lights.splice(place, 1));
  the("lights").replaceChildren(...lights);
  the("lights").hidden = !isAll;
  the("others").hidden = isAll;
}

/**
 * Say by which call, and when.
 *
 * @param {Frame} frame
 * @param {string} text
 */
function by(frame, text) {
  const did = does(frame, frame.actor);
  return filled(text, { did, time: time(frame.tick) });
}
