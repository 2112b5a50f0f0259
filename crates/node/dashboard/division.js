// Describes how a limit is divided between services.

import { counted, number, rate, visible } from "./format.js";

/** @typedef {import("./types.js").ClientLimit} ClientLimit */
/** @typedef {import("./types.js").Division} Division */
/** @typedef {import("./types.js").Yielding} Yielding */

/** A sentence names at most this many services for one cause. */
const NAMED_SERVICES = 3;

/**
 * Who yields, for a row: `reindex yields`.
 * @param {Division} division
 */
export function whoYields({ yielding }) {
  const services = [...new Set(yielding.flatMap((side) => side.services))];
  return services.length === 1 ? `${names(services)} is deprioritized` : `${counted(services.length, "service")} are deprioritized`;
}

/**
 * The limit of each side, and why it yields.
 * @param {Division} division
 */
export function divisionMeaning({ yielding, others }) {
  const sides = yielding.map((side) => `Each ${side.spared_clients > 0 ? "busy " : ""}replica of ${names(side.services)} may ${allowed(side.limit)}, because ${why(side)}.`);
  return `${sides.join(" ")} Each other replica may ${allowed(others)}.`;
}

/** What a replica reaches first. @param {ClientLimit} limit */
function allowed(limit) {
  const calls = (/** @type {number} */ value) => (rate(value) === rate(1) ? "1 call" : `${rate(value)} calls`);
  return limit.rate > 0 ? `begin ${calls(limit.rate)} per second` : `run ${calls(limit.running)} at a time`;
}

/** @param {Yielding} side */
function why({ cause, services }) {
  const isOne = services.length === 1;
  if (cause === "background") return isOne ? "that is a background service" : "these are background services";
  if (cause === "crowding") return `${isOne ? "that service" : "these services"} would crowd out the others`;
  return `of ${visible(cause)}`;
}

/** `a`, `a and b`, or `a, b, c and 2 more`. @param {string[]} services */
function names(services) {
  const named = services.slice(0, NAMED_SERVICES).map((name) => visible(name) || "a service without a name");
  if (services.length > NAMED_SERVICES) named.push(`${number(services.length - NAMED_SERVICES)} more`);
  return named.length > 1 ? `${named.slice(0, -1).join(", ")} and ${named.at(-1)}` : named.join();
}
