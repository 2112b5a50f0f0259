// The scopes of a token: in words, and which circuits they include.

import { visible } from "./format.js";

/** @typedef {import("./types.js").Token} Token */

/**
 * The role and the scopes: `operate for shop`.
 * @param {Token} token
 */
export function rightsText({ role, scopes }) {
  const names = scopes.map((scope) => (scope === "" ? "no scope" : visible(scope)));
  return names.length > 0 ? `${role} for ${names.join(", ")}` : role;
}

/**
 * Whether a token may see a circuit. Each of its scopes is a name, or a prefix with `*`.
 * @param {Token | undefined} token
 * @param {import("./types.js").CircuitName} name
 */
export function maySee(token, { scope = "" }) {
  const matches = (/** @type {string} */ pattern) => {
    const [, written, wildcard] = /^((?:\\.|[^*])*)(\*?)/s.exec(pattern) ?? [];
    const text = written.replace(/\\(.)/gs, "$1");
    return wildcard ? scope !== "" && scope.startsWith(text) : scope === text;
  };
  return !token || token.scopes.length === 0 || token.scopes.some(matches);
}
