// Dialogs for changes: each says what will happen, and asks for a reason.

import { circuitPage, circuitPath, request } from "./api.js";
import { Bulk } from "./bulk-dialog.js";
import { needsAllRules, withAllRules } from "./class-rules.js";
import { durationIn, isOverruled } from "./commands.js";
import { Actor, Dialog, Duration, Field, Name, Reason, Select, nameText, why } from "./dialog.js";
import { clock, duration, parseDuration, visible } from "./format.js";
import { TryPolicy } from "./history.js";
import { INHERIT, changesIn, originText, valuesOf } from "./policy.js";
import { usePolled } from "./poll.js";
import { MODES, STATES } from "./state.js";
import { html, useState } from "./ui.js";
import { ROOT } from "./urls.js";

/** @typedef {import("./dialog.js").Done} Done */
/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./types.js").EffectivePolicy} EffectivePolicy */

/**
 * A change that a user has begun.
 * @typedef {{ kind: "register" }
 *   | { kind: "open" | "close" | "reset" | "reset-underneath" | "force" | "release" | "remove", circuit: Circuit }
 *   | { kind: "policy" | "try", circuit: Circuit, period?: [number, number] }
 *   | { kind: "bulk", query: import("./model.js").Query, scopes: string[] }
 *   | { kind: "defaults", policy: EffectivePolicy, own: string[] }} Action
 */

/**
 * The dialog of an action.
 * @param {{ action: Action, now: () => number, close: (done?: Done) => void }} props
 *   `now` returns cluster time.
 */
export function ActionDialog({ action, now, close }) {
  switch (action.kind) {
    case "register":
      return html`<${Register} close=${close} />`;
    case "open":
      return html`<${Stop} circuit=${action.circuit} now=${now} close=${close} />`;
    case "close":
      return html`<${Close} circuit=${action.circuit} close=${close} />`;
    case "reset":
      return html`<${Reset} circuit=${action.circuit} close=${close} />`;
    case "reset-underneath":
      return html`<${ResetUnderneath} circuit=${action.circuit} close=${close} />`;
    case "force":
      return html`<${Force} circuit=${action.circuit} close=${close} />`;
    case "release":
      return html`<${Release} circuit=${action.circuit} close=${close} />`;
    case "bulk":
      return html`<${Bulk} query=${action.query} scopes=${action.scopes} close=${close} />`;
    case "remove":
      return html`<${Remove} circuit=${action.circuit} close=${close} />`;
    case "try":
      return html`<${TryPolicy} circuit=${action.circuit} period=${action.period} now=${now} close=${close} />`;
    case "policy": {
      const policy = action.circuit.policy ?? { max_attempts: 0, expiry: {}, own: [] };
      const path = () => circuitPath(action.circuit.name, "policy");
      const title = html`Policy of <${Name} name=${action.circuit.name} />`;
      return html`<${Policy} title=${title} policy=${policy} own=${policy.own} path=${path} close=${close} />`;
    }
    case "defaults": {
      const { policy, own } = action;
      const path = () => "/v1/policy";
      return html`<${Policy} title="Policy of all circuits" policy=${policy} own=${own} path=${path} close=${close} />`;
    }
  }
}

const ORIGINS_INTERVAL_MS = 10_000;

/** The modes that decide about calls. @type {[string, string][]} */
const FORCED = [
  ["forced_open", "Forced open: no call passes"],
  ["forced_closed", "Forced closed: all calls pass"],
  ["metrics_only", "Metrics only: all calls pass, to try a policy"],
];

/** @typedef {{ circuit: Circuit, close: (done?: Done) => void }} CircuitProps */

/**
 * The result of a change of the state. Somebody can have set a mode while the dialog was open.
 * @param {Circuit} circuit As it is afterwards.
 * @param {string} action
 * @param {string} result
 * @returns {Done}
 */
function stateChanged({ name, mode }, action, result) {
  if (!mode || !isOverruled(action, mode.mode)) return { text: `${nameText(name)} ${result}.` };
  const text = `${nameText(name)} ${result} underneath its mode. The mode "${MODES[mode.mode].toLowerCase()}" still decides about calls.`;
  return { text, kind: "warning" };
}

/**
 * The end and the reason of the stop that an operator has ordered, if there is one.
 * @param {Circuit} circuit
 * @returns {{ end?: string, reason?: string }}
 */
function currentStop({ mode, state, incident, expires_at: end, last_reason: reason }) {
  if (mode) return mode.mode === "forced_open" ? { end: mode.ends_at, reason: mode.reason } : {};
  return state === "open" && incident?.rule === "manual" ? { end, reason } : {};
}

/**
 * Sets the mode `forced_open`. An opening would end at the first successful probe.
 * @param {CircuitProps & { now: () => number }} props
 */
function Stop({ circuit, now, close }) {
  const { end, reason } = currentStop(circuit);
  const remainingMs = () => (end === undefined ? undefined : Math.max(1, Math.round(Date.parse(end) - now())));
  const [shownTime] = useState(() => end && duration(1000 * Math.ceil((remainingMs() ?? 0) / 1000)));
  const submit = async (/** @type {FormData} */ form) => {
    const ms = form.get("duration") === shownTime ? remainingMs() : durationIn(form);
    const [path, who] = [circuitPath(circuit.name, "mode"), why(form)];
    const isShorter = circuit.mode?.mode === "forced_open" && form.get("duration") !== shownTime && ms !== undefined && ms < (remainingMs() ?? Infinity);
    // Otherwise the longer stop would return at the end of this one.
    if (isShorter) await request("POST", path, { ...who, mode: "normal" });
    const answer = await request("POST", path, { ...who, mode: "forced_open", duration_ms: ms });
    const endsAt = answer.circuit.mode?.ends_at;
    return { text: `Calls to ${nameText(circuit.name)} are stopped until ${endsAt ? clock(endsAt) : "somebody allows them"}.` };
  };
  return html`
    <${Dialog} title=${html`Stop all calls to <${Name} name=${circuit.name} />`} button="Stop all calls" submit=${submit} close=${close}>
      <p>All services stop calling the dependency at once, and send no probes. That lasts until somebody allows calls, or for the time below.${end && ` The current stop ends at ${clock(end)}.`}</p>
      <${Duration} value=${shownTime} />
      <${Reason} value=${reason} />
    <//>
  `;
}

/** @param {CircuitProps} props */
function Close({ circuit, close }) {
  const submit = async (/** @type {FormData} */ form) => {
    const isStopped = circuit.mode?.mode === "forced_open";
    let answer = await request("POST", circuitPath(circuit.name, "close"), why(form));
    if (isStopped) answer = await request("POST", circuitPath(circuit.name, "mode"), { ...why(form), mode: "normal" });
    return stateChanged(answer.circuit, "close", "is closed");
  };
  return html`
    <${Dialog} title=${html`Allow calls to <${Name} name=${circuit.name} />`} button="Allow calls" submit=${submit} close=${close}>
      <p>
        The circuit closes, and all services call the dependency again. It keeps its failure count, so one more failure
        can open it again. To start from 0, reset it.
      </p>
      <${Reason} />
    <//>
  `;
}

/** @param {CircuitProps} props */
function Reset({ circuit, close }) {
  const submit = async (/** @type {FormData} */ form) => {
    const answer = await request("POST", circuitPath(circuit.name, "reset"), why(form));
    return stateChanged(answer.circuit, "reset", "is closed and has no failures");
  };
  return html`
    <${Dialog} title=${html`Allow calls to <${Name} name=${circuit.name} />, and reset it`} button="Allow calls and reset" submit=${submit} close=${close}>
      <p>The circuit closes, and all services call the dependency again. The failure count starts from 0.</p>
      <${Reason} />
    <//>
  `;
}

/** @param {CircuitProps} props */
function ResetUnderneath({ circuit, close }) {
  const submit = async (/** @type {FormData} */ form) => {
    await request("POST", circuitPath(circuit.name, "reset"), why(form));
    return { text: `${nameText(circuit.name)} is closed underneath its mode.` };
  };
  return html`
    <${Dialog} title=${html`Reset <${Name} name=${circuit.name} /> underneath its mode`} button="Reset" submit=${submit} close=${close}>
      <p>The mode keeps deciding about calls. Underneath it, the circuit closes, and its failure count starts from 0.</p>
      <${Reason} />
    <//>
  `;
}

/** @param {CircuitProps} props */
function Force({ circuit, close }) {
  const [stops, setStops] = useState(true);
  const change = (/** @type {FormData} */ form) => setStops(form.get("mode") === "forced_open");
  const submit = async (/** @type {FormData} */ form) => {
    const mode = /** @type {import("./types.js").Mode} */ (form.get("mode"));
    await request("POST", circuitPath(circuit.name, "mode"), { ...why(form), mode, duration_ms: durationIn(form) });
    return { text: `${nameText(circuit.name)}: ${MODES[mode].toLowerCase()}.` };
  };
  return html`
    <${Dialog} title=${html`Force a mode on <${Name} name=${circuit.name} />`} button=${stops ? "Stop all calls" : "Allow all calls"} change=${change} submit=${submit} close=${close}>
      <p>The mode decides about calls until it ends. Meanwhile, the circuit keeps counting failures.</p>
      <${Select} name="mode" label="Mode" options=${FORCED} />
      <${Duration} />
      <${Reason} />
    <//>
  `;
}

/** @param {CircuitProps} props */
function Release({ circuit, close }) {
  const submit = async (/** @type {FormData} */ form) => {
    await request("POST", circuitPath(circuit.name, "mode"), { ...why(form), mode: "normal" });
    return { text: `${nameText(circuit.name)} follows its policy again.` };
  };
  const state = STATES[circuit.mode?.underlying_state ?? circuit.state].toLowerCase();
  return html`
    <${Dialog} title=${html`End the mode of <${Name} name=${circuit.name} />`} button="End the mode" submit=${submit} close=${close}>
      <p>The circuit follows its policy again. It is ${state} then.${state === "open" && " No call passes."}</p>
      <${Reason} />
    <//>
  `;
}

/** @param {CircuitProps} props */
function Remove({ circuit, close }) {
  const submit = async (/** @type {FormData} */ form) => {
    await request("DELETE", circuitPath(circuit.name, undefined, why(form)));
    return { text: `${nameText(circuit.name)} is removed.`, page: ROOT };
  };
  return html`
    <${Dialog} title=${html`Remove <${Name} name=${circuit.name} />`} button="Remove the circuit" submit=${submit} close=${close}>
      <p>
        The cluster forgets the circuit, its counts and its policy. Services that still use it call the dependency
        without protection until they register it again.
      </p>
      <${Reason} />
    <//>
  `;
}

/** @param {{ close: (done?: Done) => void }} props */
function Register({ close }) {
  const submit = async (/** @type {FormData} */ form) => {
    const scope = String(form.get("scope"));
    /** @type {CircuitName} */
    const name = { identifier: String(form.get("identifier")), ...(scope !== "" && { scope }) };
    const ms = parseDuration(String(form.get("expiry")));
    if (ms === undefined) throw new Error(`How long the circuit stays open: "${form.get("expiry")}" is not a time such as 10s or 1h 30m.`);
    const policy = { max_attempts: Number(form.get("max_attempts")), expiry: { ms } };
    await request("POST", "/v1/circuits", { name, policy, ...why(form) });
    return { text: `${nameText(name)} is registered.`, page: `${circuitPage(name)}#report` };
  };
  return html`
    <${Dialog} title="Register a circuit" button="Register" submit=${submit} close=${close}>
      <${Field} name="identifier" label="Name" defaultValue="payment_api" hint="The dependency that the circuit protects" required />
      <${Field} name="scope" label="Scope" hint="Optional: circuits of different scopes can have the same name" />
      <${Field} name="max_attempts" label="Failures in a row that open the circuit" type="number" min="1" defaultValue="3" required />
      <${Field} name="expiry" label="How long the circuit stays open" defaultValue=${duration(10_000)} required />
      <${Actor} />
    <//>
  `;
}

/**
 * @param {{ title: unknown, policy: EffectivePolicy, own: string[], path: () => string,
 *   close: (done?: Done) => void }} props
 */
function Policy({ title, policy, own, path, close }) {
  /** @type {{ data?: { origins?: import("./policy.js").Origin[] } }} */
  const { data: { origins } = {} } = usePolled(path, ORIGINS_INTERVAL_MS);
  const submit = async (/** @type {FormData} */ form) => {
    const entered = changesIn(form, own, policy);
    const emptied = entered.clear.filter((option) => String(form.get(option)).trim() === "");
    const changes = { ...entered, ...(emptied.length > 0 && { manual_only: true }), ...why(form) };
    const staying = (origins ?? []).filter(({ option, applies }) => emptied.includes(option) && applies.layer !== "hand");
    if (await needsAllRules(changes.policy)) {
      // Somebody else can have changed a rule since the dialog opened.
      const { policy: current } = await request("GET", path());
      Object.assign(changes, { policy: withAllRules(changes.policy, current), if_revision: current.revision });
    }
    const { changed, hidden } = await request("PATCH", path(), changes);
    const notes = hidden.map((/** @type {{ text: string }} */ { text }) => `${visible(text)}.`);
    if (notes.length === 0) notes.push(...staying.map(({ option }) => `${option} stays, because it was not set by hand.`));
    const result = changed ? "The policy is changed." : "The policy has these values already.";
    return { text: (changed || notes.length === 0 ? [result, ...notes] : notes).join(" ") };
  };
  return html`
    <${Dialog} title=${title} button="Change the policy" submit=${submit} close=${close}>
      <p>Emptying a field removes only a value that was set by hand. Grey values are inherited. A new expiry also applies to open circuits.</p>
      ${valuesOf(policy, own).map(([subject, values], i) => html`
        <details open=${i === 0 || values.some(({ isOwn }) => isOwn)}>
          <summary>${subject}</summary>
          ${values.map((value) => html`<${Field} name=${value.option.name} label=${value.option.label} ...${attributesOf(value, originText(origins, value.option.name))} />`)}
        </details>
      `)}
      <${Reason} />
    <//>
  `;
}

/**
 * What the field of an option begins with.
 * @param {import("./policy.js").Value} value
 * @param {string} [origin] Who has set the value.
 */
function attributesOf({ option, text, isOwn }, origin) {
  const source = origin && origin !== "built-in" ? `From: ${origin}` : undefined;
  if (option.name !== "classes") return { hint: source, ...(isOwn ? { defaultValue: text } : { placeholder: text }) };
  // One rule can be deleted only from a text that has it.
  const hint = `Only the rules that you add, change or delete here change. "${INHERIT}" shows the rules that these hide`;
  return { hint, placeholder: "none", defaultValue: ["none", "-"].includes(text) ? "" : text };
}
