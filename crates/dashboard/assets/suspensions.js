// Which clients a circuit has suspended, and when.

import { visible } from "./format.js";

/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").Client} Client */
/** @typedef {import("./types.js").SuspectClient} SuspectClient */

/** @typedef {{ from: number, to: number, client: SuspectClient }} Suspension In milliseconds. */

/** A client probes between two pauses. If that takes at most so long, they are one suspension. */
const PROBE_MS = 5_000;

/**
 * The clients that an event suspends.
 * @param {CircuitEvent} event
 * @param {Client[]} [clients] They name the sessions that the event does not: below feature level 9, all.
 * @returns {SuspectClient[]}
 */
export function suspectsOf({ suspects = [], suspect_clients: stored = [] }, clients = []) {
  return suspects.map((session) => {
    const named = stored.find((each) => each.session === session && (each.host || each.service));
    const known = clients.find(({ sessions }) => sessions.includes(session));
    const client = named ?? { session, service: known?.service, host: known && (known.host || known.address) };
    return known?.pid ? { ...client, pid: known.pid } : client;
  });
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
 * The suspensions that began up to a time, cut off there.
 * @param {CircuitEvent[]} events The oldest first.
 * @param {number} end
 * @param {Client[]} [clients]
 * @returns {Suspension[]}
 */
export function suspensions(events, end, clients) {
  /** @type {Suspension[]} */
  const found = [];
  /** The newest one of each session in this generation. @type {Map<string, Suspension>} */
  const newest = new Map();
  let generation = 0;
  for (const event of events) {
    const time = Date.parse(event.time);
    if (!event.name || time > end) continue;
    if (event.generation !== generation || event.mode || event.new_state !== "closed") {
      for (const each of newest.values()) each.to = Math.min(each.to, time);
      newest.clear();
      generation = event.generation;
    }
    if (event.type !== "reporter_suspect") continue;
    const to = Math.min(end, event.expires_at ? Date.parse(event.expires_at) : end);
    const suspects = suspectsOf(event, clients);
    for (const client of suspects.length > 0 ? suspects : [{ session: "" }]) {
      const last = newest.get(client.session);
      if (last && time - last.to <= PROBE_MS) {
        last.to = to;
        if (client.host) last.client = client;
      } else {
        const suspension = { from: time, to, client };
        found.push(suspension);
        newest.set(client.session, suspension);
      }
    }
  }
  return found;
}
