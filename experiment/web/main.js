/**
 * Entry point: decode the recording, then set up the walkthrough, the scheduler and the tables.
 *
 * @import { Recording } from "./recording.js"
 */

import { readFragment, updateFragment } from "./fragment.js";
import { Scheduler } from "./scheduler.js";
import { decodeRecording } from "./recording.js";
import { byId, isOnScreen } from "./dom.js";
import { Walkthrough } from "./walkthrough.js";
import { renderTables } from "./tables.js";
import { format, messages } from "./messages.js";

/** @param {Recording} recording */
function main(recording) {
  const walkthrough = new Walkthrough(recording.story);
  const scheduler = new Scheduler(recording);
  /** @type {NodeListOf<HTMLElement>} */
  const buttons = document.querySelectorAll("[data-language]");

  function loadFragment() {
    const params = readFragment();
    setLanguage(preferredLanguage());
    walkthrough.load(params);
    scheduler.load(params);
    if (params.has("way") && params.get("show") !== "story") {
      scheduler.reveal();
    } else {
      window.scrollTo({ top: 0 });
    }
  }

  /** @param {string} lang "en" or "zh" */
  function setLanguage(lang) {
    document.documentElement.lang = lang;
    document.title = document.querySelector("h1")?.innerText ?? "";
    for (const button of buttons) {
      const isSelected = button.dataset.language === lang;
      button.setAttribute("aria-pressed", String(isSelected));
    }
    walkthrough.render();
    walkthrough.renderForPrint();
    scheduler.render();
    renderTables(recording.cells, (name, guarantee) => scheduler.playDemo(name, guarantee));
  }

  for (const button of buttons) {
    const { language: lang = "en" } = button.dataset;
    button.addEventListener("click", () => {
      updateFragment({ lang });
      setLanguage(lang);
    });
  }
  window.addEventListener("hashchange", loadFragment);
  document.addEventListener("keydown", (event) => handleArrowKey(event, walkthrough, scheduler));
  document.querySelector("main")?.removeAttribute("hidden");
  loadFragment();
}

/** Return the language that the URL or else the browser asks for: "en" or "zh". */
function preferredLanguage() {
  const tag = readFragment().get("lang") ?? navigator.language;
  return tag.startsWith("zh") ? "zh" : "en";
}

/**
 * Step through the section that is on screen. If both are, prefer the one that has focus. Radio
 * buttons and the scrollable tables handle arrow keys themselves.
 *
 * @param {KeyboardEvent} event
 * @param {Walkthrough} walkthrough
 * @param {Scheduler} scheduler
 */
function handleArrowKey(event, walkthrough, scheduler) {
  const delta = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  const hasModifier = event.altKey || event.ctrlKey || event.metaKey || event.shiftKey;
  const target = /** @type {Element} */ (event.target);
  if (!delta || hasModifier || target.closest("#promises, [type=radio]")) {
    return;
  }
  event.preventDefault();
  const sections = [byId("story"), byId("play")].filter(isOnScreen);
  const section = sections.find((candidate) => candidate.contains(target)) ?? sections.at(0);
  if (!section) {
    return;
  }
  if (section.id === "story") {
    walkthrough.goTo(walkthrough.step + delta);
  } else if (delta < 0) {
    scheduler.undo();
  } else {
    scheduler.redo();
  }
}

decodeRecording(byId("record").textContent ?? "")
  .then(main)
  .catch((error) => {
    document.documentElement.lang = preferredLanguage();
    byId("load-error").textContent = format(messages().loadError, { error });
    byId("load-error").hidden = false;
  });
