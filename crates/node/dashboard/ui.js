// What every component needs: elements as `html` templates, and hooks.
//
// Templates never contain markup from data: a value is always text or an attribute.

import htm from "./vendor/htm.mjs";
import { h } from "./vendor/preact.mjs";

export { createContext, render } from "./vendor/preact.mjs";
export { useContext, useEffect, useLayoutEffect, useMemo, useRef, useState } from "./vendor/hooks.mjs";

/** @typedef {import("./vendor/preact.mjs").ComponentChildren} Children */

/** @type {(strings: TemplateStringsArray, ...values: unknown[]) => Children} */
export const html = htm.bind(h);

/** A number with its unit, a duration, or a time of day. */
const FIGURE = /([<>]?\d(?:[\d.,:]*\d)?(?: %| (?:ms|s|min|h|d|[KMGT]iB)\b(?: \d+ (?:s|min|h)\b)?)|\d+(?:[.,:]\d+)+)/;

/**
 * A text in which no line ends inside of a figure. Other content stays as it is.
 * @param {unknown} content
 */
export function unbroken(content) {
  if (typeof content !== "string") return content;
  return content.split(FIGURE).map((part, i) => (i % 2 === 1 ? html`<span class="figure">${part}</span>` : part));
}
