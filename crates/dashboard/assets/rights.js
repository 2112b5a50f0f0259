// What the token of the user allows, and buttons that begin only such changes.
//
// The node checks each request. This only spares people a dialog that ends in a refusal.

import { visible } from "./format.js";
import { createContext, html, useContext } from "./ui.js";

/** @typedef {import("./dialogs.js").Action} Action */
/** @typedef {import("./types.js").Token} Token */

/** Each role may do what those before it may. */
const ROLES = ["observe", "report", "operate", "admin"];

/** The actions that need less than `operate`. @type {Partial<Record<Action["kind"], string>>} */
const LOWER_ROLES = { try: "observe", register: "report" };

/** The token of the user, if there is one, and the function that opens the dialog of an action. */
export const Actions = createContext(/** @type {{ token?: Token, begin: (action: Action) => void }} */ ({ begin() {} }));

/**
 * The role and the scopes: `operate for shop`.
 * @param {Token} token
 */
export function rightsText({ role, scopes }) {
  const names = scopes.map((scope) => (scope === "" ? "no scope" : visible(scope)));
  return names.length > 0 ? `${role} for ${names.join(", ")}` : role;
}

/**
 * Why a token does not allow an action. `undefined`: it does.
 * @param {Token | undefined} token
 * @param {Action["kind"]} kind
 */
export function refusal(token, kind) {
  if (!token) return undefined;
  const needed = LOWER_ROLES[kind] ?? "operate";
  if (ROLES.indexOf(token.role) < ROLES.indexOf(needed)) return `This needs the role ${needed}`;
  return kind === "defaults" && token.scopes.length > 0 ? "This needs a token for all scopes" : undefined;
}

/** @param {{ action: Action, children?: unknown, [attribute: string]: unknown }} props */
export function ActionButton({ action, children, ...attributes }) {
  const { token, begin } = useContext(Actions);
  const title = refusal(token, action.kind);
  return html`<button disabled=${title !== undefined} title=${title} onClick=${() => begin(action)} ...${attributes}>${children}</button>`;
}
