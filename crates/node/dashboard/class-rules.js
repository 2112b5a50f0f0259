// The rules of a policy for error classes. A change names only the classes that it concerns.

import { request } from "./api.js";
import { visible } from "./format.js";

/**
 * @typedef {{ max_attempts?: number, ignored?: boolean }} Rule
 * @typedef {Record<string, Rule>} Rules By class.
 * @typedef {{ rules: Rules, remove?: string[], replace?: boolean }} Change With `replace`, or
 *   without any class, the rules of all other classes go.
 */

/** `max_attempts` with this value is off. */
export const NEVER_OPENS = 4_294_967_295;
/** From this feature level on, the cluster merges rules by class. */
const MERGING_LEVEL = 14;

/** @param {Change} change `404=ignored, timeout=2, 503=none`. */
export function rulesText({ rules, remove = [], replace }) {
  const value = (/** @type {Rule} */ { ignored, max_attempts: max }) => (ignored ? "ignored" : max === NEVER_OPENS ? "off" : max);
  const parts = Object.entries(rules).map(([name, rule]) => `${classText(name)}=${value(rule)}`);
  const text = [...parts, ...remove.map((name) => `${classText(name)}=none`)].join(", ");
  return text === "" ? "none" : `${replace ? "only " : ""}${text}`;
}

/** A text from which `parseRules` gets the same class. @param {string} name */
function classText(name) {
  return visible(name.replaceAll("\\u{", "\\u{5c}u{")).replaceAll(",", "\\u{2c}");
}

/**
 * Reads rules as the command line takes them: `none` removes all, and `404=none` removes one.
 * @param {string} text
 * @returns {Change | undefined} `undefined`: the text is not valid.
 */
export function parseRules(text) {
  const parts = text.split(",").map((part) => part.trim()).filter(Boolean);
  /** @type {Map<string, Rule>} */
  const rules = new Map();
  const remove = [];
  for (const part of parts.filter((each) => each !== "none")) {
    const [, written, value] = /^(.*\S)\s*=\s*(ignored|off|none|\d+)$/.exec(part) ?? [];
    if (written === undefined) return undefined;
    const name = written.replace(/\\u\{([\da-f]{1,5})\}/g, (_, code) => String.fromCodePoint(parseInt(code, 16)));
    if (value === "none") remove.push(name);
    else rules.set(name, value === "ignored" ? { ignored: true } : { max_attempts: value === "off" ? NEVER_OPENS : Number(value) });
  }
  const replace = parts.includes("none");
  if (rules.size + remove.length === 0 && !replace) return undefined;
  return { rules: Object.fromEntries(rules), ...(remove.length > 0 && { remove }), ...(replace && { replace }) };
}

/**
 * What a user has changed in a field that began with all rules.
 * @param {Rules} shown
 * @param {Change} entered
 * @returns {Change | undefined} `undefined`: nothing.
 */
export function difference(shown, entered) {
  if (entered.replace) return entered;
  const isShown = (/** @type {[string, Rule]} */ [name, { ignored = false, max_attempts: max }]) =>
    Object.hasOwn(shown, name) && ignored === Boolean(shown[name].ignored) && max === shown[name].max_attempts;
  const changed = Object.entries(entered.rules).filter((entry) => !isShown(entry));
  const remove = Object.keys(shown).filter((name) => !Object.hasOwn(entered.rules, name));
  return changed.length + remove.length === 0 ? undefined : { rules: Object.fromEntries(changed), remove };
}

/**
 * Whether a policy changes single rules, and the cluster can only replace all of them.
 * @param {import("./types.js").Policy} policy
 */
export async function needsAllRules({ classes }) {
  if (!classes || /** @type {Change} */ (classes).replace) return false;
  return (await request("GET", "/v1/cluster")).feature_level < MERGING_LEVEL;
}

/**
 * The policy with the same effect for such a cluster.
 * @param {import("./types.js").Policy} policy
 * @param {import("./types.js").EffectivePolicy} current
 */
export function withAllRules(policy, current) {
  const { rules, remove = [] } = /** @type {Change} */ (policy.classes);
  const all = Object.entries({ .../** @type {Rules} */ (current.classes), ...rules });
  return { ...policy, classes: { rules: Object.fromEntries(all.filter(([name]) => !remove.includes(name))), replace: true } };
}
