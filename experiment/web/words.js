/** The words of the page's language, and how numbers and times read in it. */

import { CHINESE } from "./chinese.js";
import { ENGLISH } from "./english.js";

/** @typedef {typeof ENGLISH} Words */
/** @typedef {Record<string, string | number>} Known what is filled in */

/**
 * Give the words of the page's language.
 *
 * @returns {Words}
 */
export function words() {
  return document.documentElement.lang === "zh" ? CHINESE : ENGLISH;
}

/**
 * Fill in what is known.
 *
 * @param {string} text
 * @param {Known} known
 * @returns {string}
 */
export function filled(text, known) {
  return text.replace(/\{(\w+)\}/g, (whole, name) => String(known[name] ?? whole));
}

/**
 * Write a number as the page's language does.
 *
 * @param {number} number
 */
export function counted(number) {
  return number.toLocaleString(document.documentElement.lang);
}

/**
 * Write a tick as a time of that night.
 *
 * @param {number} tick
 */
export function time(tick) {
  const minutes = String(tick % 60).padStart(2, "0");
  return `${12 + Math.floor(tick / 60)}:${minutes}`;
}

/**
 * Join sentences, as the language does.
 *
 * @param {...string} sentences
 */
export function joined(...sentences) {
  return sentences.filter(Boolean).join(words().gap);
}
