// Reads commands for circuits from the forms of dialogs.

import { parseDuration } from "./format.js";
import { EXPIRY, changesIn } from "./policy.js";

/** @typedef {import("./types.js").Expiry} Expiry */
/** @typedef {import("./types.js").Selector} Selector */
/** @typedef {import("./types.js").State} State */

/**
 * How long a circuit stays open. `undefined`: as in its policy.
 * @param {FormData} form
 * @returns {Expiry | undefined}
 */
export function expiryIn(form) {
  const text = String(form.get("expiry") ?? "").trim();
  const value = /** @type {Expiry | undefined} */ (text === "" ? undefined : EXPIRY.parse(text));
  if (text !== "" && !value) throw new Error(`Half-open after: "${text}" is not ${EXPIRY.example}.`);
  return value;
}

/**
 * How long a mode lasts, in milliseconds. `undefined`: until somebody ends it.
 * @param {FormData} form
 */
export function durationIn(form) {
  const text = String(form.get("duration") ?? "").trim();
  const ms = parseDuration(text);
  if (text !== "" && ms === undefined) throw new Error(`End after: "${text}" is not a time such as 30m or 1h 30m.`);
  return ms;
}

/**
 * The command that a form describes, without the names of its circuits.
 * @param {FormData} form
 * @returns {import("./bulk.js").Command}
 */
export function commandIn(form) {
  return { selector: selectorIn(form), ...actionIn(form) };
}

/**
 * Selectors for the names in a form. A comma or a slash can separate, but a name can also contain
 * it, so the result has both readings.
 * @param {FormData} form
 * @returns {Selector[]}
 */
export function namesIn(form) {
  const text = String(form.get("identifier") ?? "").trim();
  if (text === "") return [{}];
  const chosenScope = String(form.get("scope") ?? "all");
  const names = new Set([text, ...text.split(",").map((part) => part.trim()).filter(Boolean)]);
  return [...names].flatMap((identifier) => {
    const [, scope, rest] = /^([^/]+?)\s*\/\s*(.+)$/.exec(identifier) ?? [];
    const isScoped = scope !== undefined && ["all", `=${scope}`].includes(chosenScope);
    return isScoped ? [{ identifier }, { scope, identifier: rest }] : [{ identifier }];
  });
}

/**
 * @param {FormData} form
 * @returns {Selector}
 */
function selectorIn(form) {
  const scope = String(form.get("scope") ?? "all");
  const pairs = String(form.get("metadata") ?? "").split(",").filter((part) => part.trim() !== "");
  const metadata = pairs.map((pair) => {
    const [, key, pattern] = /^\s*([^=]+?)\s*=\s*(.*?)\s*$/.exec(pair) ?? [];
    if (key === undefined) throw new Error(`Metadata: "${pair.trim()}" is not like team=pay*.`);
    return [key, pattern];
  });
  const states = /** @type {State[]} */ (form.getAll("states"));
  return {
    ...(scope !== "all" && { scope: escaped(scope.slice(1)) }),
    ...(metadata.length > 0 && { metadata: Object.fromEntries(metadata) }),
    ...(states.length > 0 && { states }),
    ...(form.has("forced") && { modes: ["forced_open", "forced_closed", "metrics_only"] }),
  };
}

/**
 * @param {FormData} form
 * @returns {Record<string, object>}
 */
function actionIn(form) {
  const action = String(form.get("action"));
  switch (action) {
    case "open":
      return { open: { expiry: expiryIn(form) } };
    case "close":
    case "reset":
      return { [action]: {} };
    case "configure":
      return { configure: changesIn(form, []) };
    default:
      return { set_mode: { mode: action, duration_ms: durationIn(form) } };
  }
}

/**
 * Whether a mode keeps a change of the state from having its effect on calls.
 * @param {string} action Such as `open`.
 * @param {import("./types.js").Mode} mode
 */
export function isOverruled(action, mode) {
  if (action === "open") return mode === "forced_closed" || mode === "metrics_only";
  return (action === "close" || action === "reset") && mode === "forced_open";
}

/**
 * A pattern that matches only this text.
 * @param {string} text
 */
export function escaped(text) {
  return text.replace(/[\\*]/g, "\\$&");
}
