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
