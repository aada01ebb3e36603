/**
 * The picture: time runs right, or down where it is narrow; each worker, the job list and the file
 * has a lane of its own.
 *
 * @import { Frame, Half } from "./record.js"
 * @import { Told } from "./phrases.js"
 * @typedef {{ frames: Frame[], start: [Half, Half], size: number, now: number, numbered: boolean,
 *   operator: boolean, beliefs: string[], rows?: number, small?: boolean }} Scene `size` is how many
 *   calls there is room for, `rows` the same where time runs down
 */

import { newlyBroken } from "./frames.js";
import { does, inFile, inList, phrase } from "./phrases.js";
import { make } from "./rich.js";
import { time, words } from "./words.js";

/** A frame in which nothing has happened. */
const NOTHING = { tick: 0, actor: "", call: "", arguments: {}, answer: null, broken: [] };

/**
 * Draw a scene.
 *
 * @param {HTMLElement} place
 * @param {Scene} scene
 */
export function draw(place, scene) {
  const lanes = ["A", "B", ...(scene.operator ? ["operator"] : []), "leases", "sink"];
  const pieces = [
    ...lanes.map((lane, at) => head(lane, at, scene.beliefs[at] ?? "")),
    ...hours(scene),
    ...scene.frames.map((frame, at) => box(scene, frame, at, lanes.indexOf(frame.actor))),
    ...bars(scene, lanes.indexOf("leases"), inList),
    ...bars(scene, lanes.indexOf("sink"), inFile),
  ];
  place.style.setProperty("--size", String(scene.size));
  place.style.setProperty("--rows", String(scene.rows ?? scene.size));
  place.classList.toggle("has-operator", scene.operator);
  place.classList.toggle("is-small", Boolean(scene.small));
  place.replaceChildren(...pieces);
}

/**
 * Put something into the picture: from which call on, for how many, and in which lane.
 *
 * @param {HTMLElement} element
 * @param {number} from
 * @param {number} span
 * @param {number} lane
 */
function put(element, from, span, lane) {
  element.style.setProperty("--from", String(from + 2));
  element.style.setProperty("--span", String(span));
  element.style.setProperty("--lane", String(lane + 2));
  return element;
}

/**
 * Name a lane, and what its worker believes.
 *
 * @param {string} lane
 * @param {number} at
 * @param {string} belief
 */
function head(lane, at, belief) {
  const name = words().lanes[/** @type {keyof ReturnType<typeof words>["lanes"]} */ (lane)];
  const more = belief ? [make("small", "", belief)] : [];
  return put(make("div", `head is-${lane}`, make("b", "", name), ...more), -1, 1, at);
}

/**
 * Mark when the clock has moved on.
 *
 * @param {Scene} scene
 */
function hours({ frames, now, size }) {
  const ticks = [...frames.map((frame) => frame.tick), now].slice(0, size);
  const changes = ticks.flatMap((tick, at) => (tick === ticks[at - 1] ? [] : [at]));
  return changes.map((at, place) =>
    put(
      make("div", "hour", make("span", "", time(ticks[at]))),
      at,
      (changes[place + 1] ?? size) - at,
      -1,
    ),
  );
}

/**
 * Draw a call and its answer; one that the worker sleeps through is a band.
 *
 * @param {Scene} scene
 * @param {Frame} frame
 * @param {number} at
 * @param {number} lane
 */
function box(scene, frame, at, lane) {
  if (frame.call === "asleep") {
    const wakes = scene.frames.findIndex((one, later) => later > at && one.actor === frame.actor);
    const until = wakes < 0 ? scene.frames.length : wakes;
    return put(make("div", "asleep", words().asleep), at, until - at, lane);
  }
  const { asked, numbers, answer, refused } = phrase(frame, scene.numbered, fileBefore(scene, at));
  const style = isHarm(scene.frames, at) ? "harm" : refused ? "refused" : "";
  const last = at === scene.frames.length - 1 && !scene.small ? "new" : "";
  const compared = numbers ? [make("span", "numbers", numbers), words().colon] : [];
  const inside = scene.small
    ? [make("b", "", ...(numbers && refused ? [...compared, answer] : [glance(frame, refused)]))]
    : [make("span", "", asked), " ", make("b", "", ...compared, answer)];
  return put(make("div", `box is-${frame.actor} ${style} ${last}`, ...inside), at, 1, lane);
}

/**
 * Say in a word or two what somebody did, or did not get.
 *
 * @param {Frame} frame
 * @param {boolean} refused
 */
function glance(frame, refused) {
  const { denied } = words();
  return refused ? denied[/** @type {keyof typeof denied} */ (frame.call)] : does(frame, "");
}

/**
 * Give what the file held before a call.
 *
 * @param {Scene} scene
 * @param {number} at
 */
function fileBefore({ frames, start }, at) {
  return frames[at - 1]?.sink ?? start[1];
}

/**
 * Tell whether a call has broken a promise that matters: being late alone does no harm.
 *
 * @param {Frame[]} frames
 * @param {number} at
 */
export function isHarm(frames, at) {
  return newlyBroken(frames, at).some((name) => name !== "late");
}

/**
 * Draw what the list or the file holds, as bars that last until it changes.
 *
 * @param {Scene} scene
 * @param {number} lane
 * @param {(frame: Frame) => Told} read
 */
function bars(scene, lane, read) {
  const { frames, start } = scene;
  const [leases, sink] = start;
  const told = frames.length > 0 ? frames.map(read) : [read({ ...NOTHING, leases, sink })];
  const same = (/** @type {number} */ at) =>
    told[at].text === told[at - 1]?.text && told[at].more === told[at - 1].more;
  const starts = [...told.keys()].filter((at) => !same(at));
  return starts.map((at, place) => {
    const { text, more, whose } = told[at];
    const isSpoilt = read === inFile && at > 0 && isHarm(frames, at);
    const inside = more ? [text, make("small", "", more)] : [text];
    const style = `bar is-${whose || "nobody"} ${isSpoilt ? "harm" : ""}`;
    const bar = make("div", style, make("span", "", ...inside));
    return put(bar, at, (starts[place + 1] ?? told.length) - at, lane);
  });
}

/**
 * Say in a list what the picture shows, for whoever does not see it.
 *
 * @param {HTMLElement} place
 * @param {Scene} scene
 */
export function tell(place, scene) {
  const { colon, comma, lanes, stop } = words();
  const items = scene.frames.map((frame, at) => {
    const name = lanes[/** @type {keyof typeof lanes} */ (frame.actor)];
    const told = frame.call === "asleep" ? words().asleep : spoken(scene, frame, at);
    const held = inFile(frame);
    const file = [held.text, held.more].filter(Boolean).join(comma);
    const tables = `${lanes.leases}${colon}${inList(frame).text}${stop}${lanes.sink}${colon}${file}${stop}`;
    return make("li", "", `${time(frame.tick)}${comma}${name}${colon}${told}${stop}${tables}`);
  });
  place.replaceChildren(...items);
}

/**
 * Say what was asked, and what was answered.
 *
 * @param {Scene} scene
 * @param {Frame} frame
 * @param {number} at
 */
function spoken(scene, frame, at) {
  const { asked, numbers, answer } = phrase(frame, scene.numbered, fileBefore(scene, at));
  return [asked, numbers, answer].filter(Boolean).join(words().colon);
}
