// Which changes can work now, and buttons that begin only those.
//
// The node checks each request. This spares people a dialog that ends in a refusal, or in a change
// that does nothing to the calls.

import { hasPath } from "./api.js";
import { MODES } from "./state.js";
import { createContext, html, useContext, useState } from "./ui.js";

/** @typedef {import("./dialogs.js").Action} Action */
/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").Token} Token */

/**
 * @typedef Situation What decides about all actions.
 * @property {Token} [token] That of the user, if there is one.
 * @property {"lost" | "minority"} [cutOff] The page has lost its node, or the node the majority.
 * @property {boolean} [isOutdated] The circuits of the page may have changed since.
 */

/** Each role may do what those before it may. */
const ROLES = ["observe", "report", "operate", "admin"];

/** The actions that need less than `operate`. @type {Partial<Record<Action["kind"], string>>} */
const LOWER_ROLES = { try: "observe", register: "report" };

/** The situation, and the function that opens the dialog of an action. */
export const Actions = createContext(/** @type {Situation & { begin: (action: Action) => void }} */ ({ begin() {} }));

/**
 * Why an action cannot work. `undefined`: it can.
 * @param {Situation} situation
 * @param {Action} action
 */
export function obstacle({ token, cutOff, isOutdated }, action) {
  const general = refusal(token, action.kind) ?? outOfReach(cutOff, action.kind);
  if (general || !("circuit" in action)) return general;
  if (!hasPath(action.circuit.name)) return "A URL cannot contain this name. Use the command line";
  return isOutdated ? undefined : futility(action.kind, action.circuit);
}

/**
 * Why a token does not allow an action.
 * @param {Token | undefined} token
 * @param {Action["kind"]} kind
 */
function refusal(token, kind) {
  if (!token) return undefined;
  const needed = LOWER_ROLES[kind] ?? "operate";
  if (ROLES.indexOf(token.role) < ROLES.indexOf(needed)) return `This needs the role ${needed}`;
  return kind === "defaults" && token.scopes.length > 0 ? "This needs a token for all scopes" : undefined;
}

/**
 * Why an action cannot reach the cluster. A trial only reads, so it needs no majority.
 * @param {Situation["cutOff"]} cutOff
 * @param {Action["kind"]} kind
 */
export function outOfReach(cutOff, kind) {
  if (cutOff === "lost") return "This node does not answer";
  return cutOff && kind !== "try" ? "This node is not in contact with a majority" : undefined;
}

/**
 * Why an action would do nothing to a circuit as it is.
 * @param {Action["kind"]} kind
 * @param {Circuit} circuit
 */
function futility(kind, { mode, state, condition, shedding, incident, window, ...circuit }) {
  if (kind !== "close" && kind !== "reset") return undefined;
  if (mode) return kind === "close" && mode.mode === "forced_open" ? undefined : `The mode "${MODES[mode.mode].toLowerCase()}" decides about calls. End it first`;
  if (state !== "closed" || shedding || condition === "limited" || condition === "down") return undefined;
  if (kind === "close") return condition === "failing" ? "The circuit is closed already. Only a reset ends suspensions" : "The circuit is closed already";
  const hasFailures = condition === "failing" || incident || circuit.condition_incomplete || circuit.failure_count > 0 || window?.calls;
  return hasFailures ? undefined : "The circuit has no failures to forget";
}

/** @param {{ action: Action, children?: unknown, [attribute: string]: unknown }} props */
export function ActionButton({ action, children, ...attributes }) {
  const { begin, ...situation } = useContext(Actions);
  const title = obstacle(situation, action);
  // A disabled button cannot have the focus. This one keeps it, also while its dialog is open.
  const [hasFocus, setFocus] = useState(false);
  const isBlocked = title !== undefined;
  return html`
    <button
      disabled=${isBlocked && !hasFocus} aria-disabled=${isBlocked ? "true" : undefined} title=${title} onClick=${() => isBlocked || begin(action)}
      onFocus=${() => setFocus(true)} onBlur=${() => setFocus(document.querySelector("dialog") !== null)} ...${attributes}
    >${children}</button>
  `;
}

/**
 * Says why buttons are disabled. A phone and a keyboard cannot show their titles.
 * @param {{ buttons: [Action, string][] }} props Each action with the label of its button.
 */
export function Obstacles({ buttons }) {
  const situation = useContext(Actions);
  /** @type {Map<string, string[]>} */
  const labels = new Map();
  for (const [action, label] of buttons) {
    const reason = obstacle(situation, action);
    if (reason) labels.set(reason, [...(labels.get(reason) ?? []), `"${label.replace("...", "")}"`]);
  }
  if (labels.size === 0) return null;
  const subject = (/** @type {string[]} */ names) => (names.length === buttons.length ? "Disabled" : names.join(", "));
  return html`<ul class="obstacles">${[...labels].map(([reason, names]) => html`<li>${subject(names)}: ${reason}.</li>`)}</ul>`;
}

/**
 * A row of buttons, with the reasons for the disabled ones.
 * @param {{ buttons: [Action, string][] }} props
 */
export function ActionButtons({ buttons }) {
  return html`
    <p class="actions">${buttons.map(([action, label]) => html`<${ActionButton} key=${action.kind} action=${action}>${label}<//>`)}</p>
    <${Obstacles} buttons=${buttons} />
  `;
}
