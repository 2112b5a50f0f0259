// The options of a policy: what they mean, and how people write their values.
// docs/reference/policies.md explains them.

import { difference, NEVER_OPENS, parseRules, rulesText } from "./class-rules.js";
import { duration, parseDuration, visible } from "./format.js";

/** @typedef {import("./class-rules.js").Change} RulesChange */
/** @typedef {import("./class-rules.js").Rules} Rules */
/** @typedef {import("./types.js").EffectivePolicy} EffectivePolicy */
/** @typedef {import("./types.js").Expiry} Expiry */
/** @typedef {import("./types.js").Policy} Policy */

/**
 * How people write values of an option. `parse` returns `undefined` for a text that is not one.
 * @typedef {{ format: (value: any) => string, parse: (text: string) => unknown, example: string }} Form
 *
 * @typedef Option
 * @property {string} name As in `own` and `clear`.
 * @property {string} field As in the policy.
 * @property {string} label
 * @property {Form} form
 *
 * @typedef {{ option: Option, text: string, isOwn: boolean }} Value
 *
 * @typedef {{ before?: Policy, after?: Policy, global_before?: Record<string, number>,
 *   global_after?: Record<string, number> }} Change The global options are times in milliseconds.
 *
 * @typedef {{ value: string, layer: string, level: string, profile?: string, owner?: string }} LayerValue
 * @typedef {{ option: string, applies: LayerValue, hides: LayerValue[] }} Origin
 */

/** This text removes the value of an option, so that it is inherited. */
export const INHERIT = "inherit";

/** @type {Form} */
const COUNT = {
  format: String,
  parse: (text) => (/^\d+$/.test(text) && Number(text) <= NEVER_OPENS ? Number(text) : undefined),
  example: "a whole number such as 5",
};

/**
 * Another form that also has the value `off`.
 * @param {Form} form
 * @param {number} off
 * @returns {Form}
 */
const orOff = (form, off) => ({
  format: (value) => (value === off ? "off" : form.format(value)),
  parse: (text) => (text === "off" ? off : form.parse(text)),
  example: `${form.example}, or off`,
});

/** @type {Form} */
const FACTOR = {
  format: String,
  parse: (text) => (/^\d+(\.\d+)?$/.test(text) ? Number(text) : undefined),
  example: "a number such as 1.5",
};

/** @type {Form} */
const SHARE = {
  format: (/** @type {number} */ value) => `${Number((100 * value).toPrecision(12))}%`,
  parse: (text) => {
    // Any other number could be a fraction or a percentage.
    if (text === "0") return 0;
    const percent = /^(\d+(\.\d+)?) ?%$/.exec(text);
    return percent ? Number((Number(percent[1]) / 100).toPrecision(15)) : undefined;
  },
  example: "a share such as 25%",
};

const SHARE_OR_OFF = orOff(SHARE, 0);

/** @type {Form} */
const DURATION = { format: duration, parse: parseDuration, example: "a time such as 500ms, 30s or 1h 30m" };

/** @type {Form} */
export const EXPIRY = {
  format: (/** @type {Expiry} */ value) => (value.ms === undefined ? "never" : duration(value.ms)),
  parse: (text) => {
    const ms = parseDuration(text);
    return text === "never" ? { never: true } : ms === undefined ? undefined : { ms };
  },
  example: "a time such as 30s or 1h 30m, or never",
};

/** @type {Form} */
const WINDOW = {
  format: (/** @type {{ ms?: number, calls?: number }} */ { ms, calls }) =>
    ms === undefined ? `${calls} calls` : duration(ms),
  parse: (text) => {
    const calls = /^(\d+) calls$/.exec(text);
    const ms = parseDuration(text);
    return calls ? { calls: Number(calls[1]) } : ms === undefined ? undefined : { ms };
  },
  example: "a time such as 10s, or a number of calls such as 50 calls",
};

/**
 * One of several words.
 * @param {Record<string, unknown>} values
 * @returns {Form}
 */
const choice = (values) => ({
  format: (value) => Object.keys(values).find((word) => values[word] === value) ?? String(value),
  parse: (text) => (Object.hasOwn(values, text) ? values[text] : undefined),
  example: Object.keys(values).join(" or "),
});

/** @type {Form} */
const CLASSES = {
  format: (/** @type {Rules} */ rules) => rulesText({ rules }),
  parse: parseRules,
  example: "rules such as 404=ignored, timeout=2, or none",
};

/** @type {Form} */
const SERVICES = {
  format: (/** @type {{ names: string[] }} */ { names }) => names.map(serviceText).join(", ") || "none",
  parse: (text) => {
    if (text === "none") return { names: [] };
    const parts = [...`${text},`.matchAll(/\s*("(?:[^"\\]|\\.)+"|[^",\s][^",]*?)\s*,/gy)];
    if (parts.reduce((length, [part]) => length + part.length, 0) <= text.length) return undefined;
    try {
      return { names: parts.map(([, name]) => (name.startsWith('"') ? JSON.parse(name) : name)) };
    } catch {
      return undefined;
    }
  },
  example: "names of services such as reindex, export, or none",
};

/**
 * The name of a service in a list. It is a string of JSON if it would read as something else.
 * @param {string} name
 */
function serviceText(name) {
  const isPlain = !["none", INHERIT, "-"].includes(name) && !/[",]/.test(name) && name.trim() === name && visible(name) === name;
  const escape = (/** @type {string} */ unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return isPlain ? name : JSON.stringify(name).replace(/[^ -~]/g, escape);
}

const YES_OR_NO = choice({ yes: true, no: false });
const STRATEGY = choice({ fixed: "fixed", progressive: "progressive" });
const NEXT_STATE = choice({ open: "open", closed: "closed" });

/**
 * The options by subject. Each has its name, field, label and form.
 * @type {[string, [string, string, string, Form][]][]}
 */
const SUBJECTS = [
  [
    "Most important",
    [
      ["adaptive", "adaptive", "Sheds calls instead of opening for all", YES_OR_NO],
      ["max_attempts", "max_attempts", "Failures in a row that open the circuit", orOff(COUNT, NEVER_OPENS)],
      ["expiry", "expiry", "How long the circuit stays open", EXPIRY],
    ],
  ],
  [
    "Which failures count",
    [
      ["classes", "classes", "Rules for error classes", CLASSES],
      ["min_reporters", "min_reporters", "Clients from which the failures must come", COUNT],
    ],
  ],
  ["Under a limit", [["background_services", "background_services", "Services to deprioritize", SERVICES]]],
  [
    "Rates and slow calls",
    [
      ["failure_rate_threshold", "failure_rate_threshold", "Share of failed calls that opens the circuit", SHARE_OR_OFF],
      ["failure_count_threshold", "failure_count_threshold", "Failed calls in the window that open the circuit", orOff(COUNT, 0)],
      ["slow_call_duration", "slow_call_duration_ms", "Calls are slow after", orOff(DURATION, 0)],
      ["slow_call_rate_threshold", "slow_call_rate_threshold", "Share of slow calls that opens the circuit", SHARE],
      ["slow_as_failure", "slow_as_failure", "Slow calls count as failures", YES_OR_NO],
      ["window", "window", "Window of calls for rates", WINDOW],
      ["minimum_calls", "minimum_calls", "Calls in the window before rates decide", COUNT],
      ["window_per_client", "window_per_client", "Window and minimum grow with the fleet", YES_OR_NO],
    ],
  ],
  [
    "While the circuit is open",
    [
      ["expiry_strategy", "expiry_strategy", "Whether openings in a row get longer", STRATEGY],
      ["initial_expiry", "initial_expiry_ms", "Progressive: length of the first opening", DURATION],
      ["max_expiry", "max_expiry_ms", "Progressive: length of the longest opening", DURATION],
      ["backoff_factor", "backoff_factor", "Progressive: factor between openings", FACTOR],
      ["expiry_jitter", "expiry_jitter", "Random part that makes each opening longer", SHARE_OR_OFF],
      ["honor_retry_after", "honor_retry_after", "Opens for the time that a dependency asks for", YES_OR_NO],
    ],
  ],
  [
    "While it is half-open, and after that",
    [
      ["half_open_max_probes", "half_open_max_probes", "Probes at the same time", COUNT],
      ["half_open_successes", "half_open_successes", "Successful probes that close the circuit", COUNT],
      ["half_open_failures", "half_open_failures", "Failed probes that open it again", COUNT],
      ["probe_timeout", "probe_timeout_ms", "Time after which a probe without a result ends", DURATION],
      ["half_open_timeout", "half_open_timeout_ms", "How long it can be half-open", orOff(DURATION, 0)],
      ["half_open_timeout_to", "half_open_timeout_to", "State after that time", NEXT_STATE],
      ["ramp_duration", "ramp_duration_ms", "Time until all calls pass again", orOff(DURATION, 0)],
      ["ramp_min", "ramp_min", "Share of calls that pass first", SHARE],
    ],
  ],
];

/** @type {Option[]} */
export const OPTIONS = SUBJECTS.flatMap(([, options]) => options).map(([name, field, label, form]) => ({ name, field, label, form }));

/** Whether people write the values of an option in percent. @param {Option} option */
export function isShare({ form }) {
  return form === SHARE || form === SHARE_OR_OFF;
}

/**
 * The options with their values, by subject.
 * @param {EffectivePolicy} policy
 * @param {string[]} own The names of the options that are not inherited.
 * @returns {[string, Value[]][]}
 */
export function valuesOf(policy, own) {
  return SUBJECTS.map(([subject, options]) => {
    const values = options.map(([name, field, label, form]) => {
      // An effective policy leaves out an empty list.
      const value = policy[field] ?? (form === SERVICES ? { names: [] } : undefined);
      const text = value === undefined ? "-" : form.format(value);
      return { option: { name, field, label, form }, text, isOwn: own.includes(name) };
    });
    return [subject, values];
  });
}

/**
 * The options that a policy sets.
 * @param {Policy} policy
 */
export function setValues(policy) {
  // Unlike an effective policy, it has a change of the rules for classes.
  const { classes, ...others } = policy;
  const all = valuesOf({ max_attempts: 0, expiry: {}, own: [], ...others }, []).flatMap(([, values]) => values);
  const set = all.filter(({ option }) => Object.hasOwn(policy, option.field));
  return set.map((value) => (value.option.form === CLASSES ? { ...value, text: rulesText(/** @type {RulesChange} */ (classes)) } : value));
}

/**
 * The old and new values of changed options. An absent option is inherited.
 * @param {Change} change
 */
export function changeText({ before = {}, after = {}, global_before: oldTimes = {}, global_after: newTimes = {} }) {
  const value = (/** @type {Policy} */ policy, /** @type {string} */ name) =>
    setValues(policy).find(({ option }) => option.name === name)?.text ?? "inherited";
  const names = setValues({ ...before, ...after }).map(({ option }) => option.name);
  const time = (/** @type {number | undefined} */ ms) => (ms === undefined ? "inherited" : duration(ms));
  const times = Object.keys({ ...oldTimes, ...newTimes }).map((field) => `${field.replace(/_ms$/, "")} from ${time(oldTimes[field])} to ${time(newTimes[field])}`);
  return [...names.map((name) => `${name} from ${value(before, name)} to ${value(after, name)}`), ...times].join(", ");
}

/**
 * Who has set the value of an option, and the values that it hides.
 * @param {Origin[] | undefined} origins
 * @param {string} option
 * @returns {string | undefined} Absent if the node has not said it.
 */
export function originText(origins, option) {
  const origin = origins?.find((each) => each.option === option);
  if (!origin) return undefined;
  const hidden = origin.hides.map((each) => `${visible(each.value)} (${layerText(each)})`);
  return layerText(origin.applies) + (hidden.length > 0 ? `; hides ${hidden.join(", ")}` : "");
}

/** @param {LayerValue} value */
function layerText({ layer, level, profile, owner }) {
  if (layer === "built_in") return "built-in";
  if (layer === "configuration") return "configuration file";
  const target = profile === undefined ? (level === "circuit" ? "this circuit" : "all circuits") : `profile ${visible(profile)}`;
  return `${target}, ${layer === "hand" ? "by hand" : layer}${owner ? ` of ${visible(owner)}` : ""}`;
}

/**
 * What an event has changed in a policy. A file or a deployment can change a hidden value.
 * @param {{ policy_change?: object, layer_change?: { layer: string, owner: string, removed: boolean, change: object } }} event
 */
export function eventChangeText({ policy_change: applied = {}, layer_change: own }) {
  if (!own) return changeText(applied);
  const who = `${own.layer}${own.owner ? ` of ${visible(own.owner)}` : ""}`;
  const removal = own.layer === "file" ? "entry removed" : "released";
  return [who, own.removed ? removal : changeText(own.change)].filter(Boolean).join(": ");
}

/**
 * The options that are set or have an effect.
 * @param {EffectivePolicy} policy
 * @param {string[]} own The names of the options that are not inherited.
 */
export function effectiveValues(policy, own) {
  const {
    failure_rate_threshold: rate,
    failure_count_threshold: count,
    slow_call_duration_ms: slow,
    half_open_timeout_ms: timeout,
    ramp_duration_ms: ramp,
    expiry_strategy: strategy,
  } = policy;
  const isProgressive = strategy === "progressive";
  /** @type {Record<string, unknown>} */
  const needs = {
    initial_expiry: isProgressive,
    max_expiry: isProgressive || policy.honor_retry_after,
    backoff_factor: isProgressive,
    window: rate || slow || count,
    minimum_calls: rate || slow,
    slow_call_rate_threshold: slow,
    min_reporters: Number(policy.min_reporters) > 1,
    half_open_failures: Number(policy.half_open_failures) > 1,
    half_open_timeout_to: timeout,
    ramp_min: ramp,
  };
  const isIdle = (/** @type {Value} */ { option, text }) =>
    option.name in needs ? !needs[option.name] : ["off", "no", "none"].includes(text);
  return valuesOf(policy, own).flatMap(([, values]) => values.filter((value) => value.isOwn || !isIdle(value)));
}

/**
 * The changes in a form: the options to set, and the names of those to inherit again.
 * @param {FormData} form Has a text for each option; empty: inherited.
 * @param {string[]} own The names of the options that are set now.
 * @param {EffectivePolicy} [shown] What the form began with. A field that the user has left alone is no change: set
 *   by hand, it would hide later values of the code or of a file. The same holds for each rule for
 *   a class. Their field begins with all of them, also with the inherited ones.
 * @returns {{ policy: Policy, clear: string[] }}
 */
export function changesIn(form, own, shown) {
  const initial = shown ? valuesOf(shown, own).flatMap(([, values]) => values.filter(({ isOwn }) => isOwn)) : [];
  /** @type {Policy} */
  const policy = {};
  const clear = [];
  for (const { name, field, label, form: { parse, example } } of OPTIONS) {
    const text = String(form.get(name) ?? "").trim();
    if (name === "classes" && shown && text !== INHERIT) {
      const entered = text === "" ? { rules: {} } : parseRules(text);
      if (!entered) throw new Error(`${label}: "${text}" is not ${example}.`);
      const change = difference(/** @type {Rules} */ (shown.classes ?? {}), entered);
      if (change) policy[field] = change;
      continue;
    }
    if (initial.some((each) => each.option.name === name && each.text === text)) continue;
    const value = parse(text);
    if (text === "" || text === INHERIT) {
      if (text === INHERIT || own.includes(name)) clear.push(name);
    } else if (value === undefined) {
      throw new Error(`${label}: "${text}" is not ${example}.`);
    } else {
      policy[field] = value;
    }
  }
  return { policy, clear };
}
