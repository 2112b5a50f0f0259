// Which clients a circuit has suspended, and when.

import { visible } from "./format.js";

/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").Client} Client */
/** @typedef {import("./types.js").SuspectClient} SuspectClient */

/** @typedef {{ from: number, to: number, lasts: boolean, client: SuspectClient }} Suspension In milliseconds. */

/**
 * The clients that an event suspends.
 * @param {CircuitEvent} event
 * @param {Client[]} [clients] They name the sessions that the event does not: below feature level 9, all.
 * @returns {SuspectClient[]}
 */
export function suspectsOf({ suspects = [], suspect_clients: stored = [] }, clients = []) {
  return suspects.map((session) => named(stored.find((each) => each.session === session) ?? { session }, clients));
}

/**
 * @param {SuspectClient} stored
 * @param {Client[]} clients
 * @returns {SuspectClient}
 */
function named(stored, clients) {
  const { session } = stored;
  const known = clients.find(({ sessions }) => sessions.includes(session));
  const client = stored.host || stored.service ? stored : { session, service: known?.service, host: known && (known.host || known.address) };
  return known?.pid ? { ...client, pid: known.pid } : client;
}

/**
 * `checkout-2 (checkout)`.
 * @param {SuspectClient} client
 */
export function suspectText({ session, service, host, pid }) {
  if (session === "") return "clients without a session";
  return `${host ? visible(host) : `session ${session}`}${pid ? ` pid ${pid}` : ""}${service ? ` (${visible(service)})` : ""}`;
}

/**
 * The suspensions that the node has recorded.
 * @param {import("./types.js").CircuitHistory} history
 * @param {Client[]} [clients] See `suspectsOf`.
 * @returns {Suspension[]}
 */
export function suspensionsIn({ suspensions = [] }, clients = []) {
  return suspensions.map(({ client, from, to, lasts }) => ({ from: Date.parse(from), to: Date.parse(to), lasts, client: named(client, clients) }));
}
