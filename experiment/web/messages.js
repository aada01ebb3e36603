/** Message lookup and formatting in the page's current language. */

import { CHINESE } from "./chinese.js";
import { ENGLISH } from "./english.js";

/** @returns {typeof ENGLISH} */
export function messages() {
  return document.documentElement.lang === "zh" ? CHINESE : ENGLISH;
}

/**
 * Substitute `{name}` placeholders. Those without a value, such as `{A}`, are left for `richText`.
 *
 * @param {string} template
 * @param {Record<string, string | number>} values
 * @returns {string}
 */
export function format(template, values) {
  return template.replace(/\{(\w+)\}/g, (whole, name) => String(values[name] ?? whole));
}

/** @param {number} number */
export function formatNumber(number) {
  return number.toLocaleString(document.documentElement.lang);
}

/** @param {number} tick minutes after 12:00 */
export function formatTime(tick) {
  const minutes = String(tick % 60).padStart(2, "0");
  return `${12 + Math.floor(tick / 60)}:${minutes}`;
}

/**
 * Join the non-empty sentences. Chinese puts no space between them.
 *
 * @param {...string} sentences
 */
export function joinSentences(...sentences) {
  return sentences.filter(Boolean).join(messages().sentenceGap);
}
