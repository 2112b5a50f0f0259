// What the page says while it does not know the present: its node is gone, or has no majority.

import { ago, clock } from "./format.js";
import { createContext } from "./ui.js";

/** @typedef {import("./types.js").Condition} Condition */
/** @typedef {import("./types.js").Contact} Contact */

/**
 * @typedef {{ knownAt?: number, now: number }} Doubt Both are cluster time, in milliseconds. All
 *   that the page has is as of `knownAt`. Without it, not even that time is known.
 */

/** `undefined`: the page knows the present. */
export const InDoubt = createContext(/** @type {Doubt | undefined} */ (undefined));

/** @type {Record<Exclude<Contact, "current">, string>} */
const CONTACTS = {
  stalled: "The cluster is stalled: a majority of its nodes answers, but decides nothing. Clients decide alone.",
  cut_off: "This node is cut off: the other nodes have a majority without it. Use one of them.",
  no_majority: "This node is not in contact with a majority of the cluster. The other nodes are down, or this one is cut off from them.",
};

/**
 * Why a node does not know the present.
 * @param {Contact} [contact] It can be missing or older, because the node asks all others first.
 */
export function contactText(contact) {
  return contact && contact !== "current" ? CONTACTS[contact] : "This node is not in contact with a majority of the cluster, or is behind it.";
}

/**
 * `12:00:05 UTC (40 s ago)`.
 * @param {Doubt} doubt
 */
export function lastKnownTime({ knownAt, now }) {
  return knownAt === undefined ? undefined : `${clock(knownAt)} (${ago(now - knownAt)})`;
}

/**
 * `was failing 40 s ago`.
 * @param {Condition} condition
 * @param {Doubt} doubt
 */
export function lastKnown(condition, { knownAt, now }) {
  return knownAt === undefined ? "" : `was ${condition} ${ago(Math.max(now - knownAt, 1_000))}`;
}
