/**
 * Recognizes the reasons with which callers abort requests of `fetch` and undici. These libraries
 * throw the reason itself, and nothing in it tells that it comes from an abort.
 */

import { subscribe } from "node:diagnostics_channel";

import { field, isObject } from "../base/fields.js";

const reasons = new WeakSet<object>();
/** The last reason that is no object, such as a string. */
let lastValue: unknown = Symbol();

subscribe("undici:request:error", (message) => {
  const { error } = message as { error?: unknown };
  if (!isObject(error)) lastValue = error;
  // The errors of the network and of undici itself have a code, or come from the parser.
  else if (typeof field(error, "code") !== "string" && !isOfParser(error)) reasons.add(error);
});

function isOfParser(error: object): boolean {
  return field(error, "name") === "HTTPParserError";
}

export function isAbortReason(error: unknown): boolean {
  return isObject(error) ? reasons.has(error) : error === lastValue;
}
