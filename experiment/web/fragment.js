/**
 * The URL fragment, which makes every state of the page shareable.
 *
 * Walkthrough: `#night=6&fence=on&wakes=11`
 *
 *     night   the step number
 *     fence   whether fencing is on
 *     wakes   the minute at which worker A resumes
 *
 * Scheduler: `#way=fenced&moves=AttBA&aim=window&looks=on&seen=1x2y3z`
 *
 *     way     the model name (see `Recording` in recording.js)
 *     moves   the moves so far (see `MOVE_PATTERN` in model.js)
 *     aim     the guarantee to violate
 *     looks   whether clock reads are offered as separate moves
 *     seen    a hash of the results, to detect that they have changed since the link was created
 *
 * A fragment can hold both sets, as well as:
 *
 *     lang    the language
 *     show    the section to scroll to: `story` or, by default if there is a `way`, `play`
 *
 * Unknown parameters are ignored, so links from newer pages still open.
 *
 * @import { Frame } from "./recording.js"
 */

export function readFragment() {
  return new URLSearchParams(location.hash.slice(1));
}

/**
 * Set some parameters and keep the others, without adding a history entry.
 *
 * @param {Record<string, string | null>} changes null removes a parameter
 */
export function updateFragment(changes) {
  const params = readFragment();
  for (const [name, value] of Object.entries(changes)) {
    if (value === null) {
      params.delete(name);
    } else {
      params.set(name, value);
    }
  }
  history.replaceState(null, "", `#${params}`);
}

/**
 * Hash the calls, results and stored rows for the `seen` parameter. Violations are left out so that
 * adding a guarantee does not invalidate existing links.
 *
 * @param {Frame[]} frames
 */
export function hashFrames(frames) {
  const fields = frames.map((frame) => [
    frame.tick,
    frame.actor,
    frame.call,
    frame.arguments,
    frame.answer,
    frame.leases,
    frame.sink,
  ]);
  let hash = 0;
  for (const char of JSON.stringify(fields)) {
    hash = (Math.imul(hash, 31) + char.charCodeAt(0)) | 0;
  }
  return (hash >>> 0).toString(36);
}
