/**
 * One indicator per guarantee, with the goal first. Each names the call that violated it, if any.
 *
 * @import { Frame } from "./recording.js"
 */

import { actionLabel } from "./labels.js";
import { byId, element } from "./dom.js";
import { format, formatTime, messages } from "./messages.js";

/**
 * @param {Frame[]} frames
 * @param {string} goal the guarantee to violate
 * @param {boolean} showAll whether to show the other guarantees too
 */
export function renderIndicators(frames, goal, showAll) {
  const msg = messages();
  const indicators = Object.entries(msg.guarantees).map(([guarantee, [short, long]]) => {
    const violation = frames.find((frame) => frame.broken.includes(guarantee));
    const isGoal = guarantee === goal;
    const label = isGoal ? msg.goals[/** @type {keyof typeof msg.goals} */ (guarantee)] : short;
    const [intactIcon, violatedIcon] = isGoal ? ["○", "●"] : ["✓", "✗"];
    const icon = element("b", "", violation ? violatedIcon : intactIcon);
    icon.setAttribute("aria-hidden", "true");
    const item = element(
      "li",
      `indicator ${guarantee} ${violation ? "violated" : ""} ${isGoal ? "goal" : ""}`,
      icon,
    );
    let detail = isGoal ? msg.goalPending : "";
    if (violation) {
      detail = formatCause(violation, isGoal ? msg.goalReachedBy : msg.violatedBy);
    }
    item.append(element("span", "", label), element("small", "", detail));
    item.title = long;
    return item;
  });
  const goalIndex = Object.keys(msg.guarantees).indexOf(goal);
  byId("goal").replaceChildren(...indicators.splice(goalIndex, 1));
  byId("indicators").replaceChildren(...indicators);
  byId("indicators").hidden = !showAll;
  byId("show-all").hidden = showAll;
}

/**
 * @param {Frame} frame the offending call
 * @param {string} template
 */
function formatCause(frame, template) {
  const action = actionLabel(frame, frame.actor);
  return format(template, { action, time: formatTime(frame.tick) });
}
