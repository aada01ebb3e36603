/**
 * Entry point: decode the recording, then set up the walkthrough, the scheduler and the tables.
 *
 * @import { Recording } from "./recording.js"
 */

import { readFragment, writeFragment } from "./fragment.js";
import { Scheduler } from "./scheduler.js";
import { decodeRecording } from "./recording.js";
import { byId } from "./dom.js";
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
    setLanguage(params.get("lang") ?? navigator.language);
    if (params.has("way")) {
      scheduler.load(params);
      byId("play").scrollIntoView();
    } else {
      walkthrough.load(params);
      window.scrollTo({ top: 0 });
    }
  }

  /** @param {string} language a language tag, such as "zh-CN" */
  function setLanguage(language) {
    const lang = language.startsWith("zh") ? "zh" : "en";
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
      writeFragment({ ...Object.fromEntries(readFragment()), lang });
      setLanguage(lang);
    });
  }
  window.addEventListener("hashchange", loadFragment);
  document.addEventListener("keydown", (event) => handleArrowKey(event, walkthrough, scheduler));
  document.querySelector("main")?.removeAttribute("hidden");
  loadFragment();
}

/**
 * Step through the scheduler if it has focus, and through the walkthrough otherwise. Radio buttons
 * and the scrollable tables handle arrow keys themselves.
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
  if (target.closest("#play")) {
    scheduler.goTo(scheduler.game.position + delta);
  } else {
    walkthrough.goTo(walkthrough.step + delta);
  }
}

decodeRecording(byId("record").textContent ?? "")
  .then(main)
  .catch((error) => {
    byId("load-error").textContent = format(messages().loadError, { error });
    byId("load-error").hidden = false;
  });
