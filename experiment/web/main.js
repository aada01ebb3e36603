/**
 * The page: unpacks what was recorded, and lets the story, the board and the tables show it.
 *
 * @import { Archive } from "./record.js"
 */

import { address, show } from "./address.js";
import { Board } from "./board.js";
import { unpacked } from "./record.js";
import { the } from "./rich.js";
import { Story } from "./story.js";
import { drawTables } from "./table.js";
import { filled, words } from "./words.js";

/**
 * Begin.
 *
 * @param {Archive} archive
 */
function begin(archive) {
  const story = new Story(archive.story);
  const board = new Board(archive);
  /** @type {NodeListOf<HTMLElement>} */
  const buttons = document.querySelectorAll("[data-language]");

  /** Show what the address names. */
  function open() {
    const named = address();
    speak(named.get("lang") ?? navigator.language);
    if (named.has("way")) {
      board.open(named);
      the("play").scrollIntoView();
    } else {
      story.open(named);
      window.scrollTo({ top: 0 });
    }
  }

  /**
   * Speak a language.
   *
   * @param {string} language
   */
  function speak(language) {
    const lang = language.startsWith("zh") ? "zh" : "en";
    document.documentElement.lang = lang;
    document.title = document.querySelector("h1")?.innerText ?? "";
    for (const button of buttons) {
      const isOn = button.dataset.language === lang;
      button.setAttribute("aria-pressed", String(isOn));
    }
    story.draw();
    story.drawPaper();
    board.draw();
    drawTables(archive.cells, (name, promise) => board.demonstrate(name, promise));
  }

  for (const button of buttons) {
    const { language: lang = "en" } = button.dataset;
    button.addEventListener("click", () => {
      show({ ...Object.fromEntries(address()), lang });
      speak(lang);
    });
  }
  window.addEventListener("hashchange", open);
  document.addEventListener("keydown", (event) => steer(event, story, board));
  document.querySelector("main")?.removeAttribute("hidden");
  open();
}

/**
 * Let the arrow keys step: the board where it has the focus, and else the story. A control that
 * uses them itself keeps them.
 *
 * @param {KeyboardEvent} event
 * @param {Story} story
 * @param {Board} board
 */
function steer(event, story, board) {
  const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  const isOther = event.altKey || event.ctrlKey || event.metaKey || event.shiftKey;
  const inside = /** @type {Element} */ (event.target);
  if (!by || isOther || inside.closest("#promises, [type=radio]")) {
    return;
  }
  event.preventDefault();
  if (inside.closest("#play")) {
    board.go(board.match.at + by);
  } else {
    story.go(story.step + by);
  }
}

unpacked(the("record").textContent ?? "")
  .then(begin)
  .catch((error) => {
    the("trouble").textContent = filled(words().trouble, { error });
    the("trouble").hidden = false;
  });
