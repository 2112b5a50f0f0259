/**
 * Opens sockets so that they let the process end.
 *
 * `unref` has no effect on a socket that is connecting, or on a name that is being resolved. If no
 * node answers, overlapping attempts would keep the process alive for ever. So the attempts of all
 * clients share a period. Its end cuts them off, and is followed by a gap without attempts. In that
 * gap, a process without other work ends.
 */

import { lookup, type LookupAddress } from "node:dns";
import { connect, isIP, type LookupFunction, type Socket } from "node:net";
import { connect as connectTls, type SecureContext } from "node:tls";

import type { Endpoint } from "../base/settings.js";
import { cancel, later, now } from "../base/time.js";

const GAP = 20;
/** Shorter periods end often enough by themselves. */
const LONG_PERIOD = 100;

const connecting = new Set<Socket>();
/** Sockets that connect, and names that are being resolved. */
let attempts = 0;
let period: { began: number; timer: NodeJS.Timeout } | undefined;
/** The end of the gap. It is infinite while a cut-off period waits for the resolver to end. */
let gapUntil = 0;

/** How long to wait before asking again, or 0 if `dial` may be called now. */
export function dialDelay(): number {
  return Math.min(Math.max(gapUntil - now(), 0), GAP);
}

/** An attempt has passed its deadline. */
export class SilenceError extends Error {}

/**
 * Begins to connect, to the address that `choose` takes from all that the name has. A period that
 * this call begins lasts for at most `limit`.
 */
export function dial(
  node: Endpoint,
  choose: (addresses: LookupAddress[]) => LookupAddress | undefined,
  secureContext: SecureContext | undefined,
  limit: number,
): Socket {
  const options = { host: node.host, port: node.port, lookup: countedLookup(choose) };
  const servername = isIP(node.host) ? "" : node.host;
  const socket = secureContext ? connectTls({ ...options, secureContext, servername }) : connect(options);
  period ??= { began: now(), timer: later(limit, cutOff) };
  connecting.add(socket);
  attempts++;
  const ended = (): void => {
    if (connecting.delete(socket)) endAttempt();
  };
  socket.once("connect", ended).once("close", ended);
  // The request that uses the socket gets its errors. An idle socket only closes.
  return socket.on("error", () => undefined).setNoDelay();
}

function countedLookup(choose: (addresses: LookupAddress[]) => LookupAddress | undefined): LookupFunction {
  return (host, options, callback) => {
    attempts++;
    lookup(host, { ...options, all: true }, (error, addresses) => {
      endAttempt();
      const chosen = error ? undefined : choose(addresses);
      if (!chosen) callback(error ?? new Error(`${host} has no address`), []);
      else if (options.all) callback(null, [chosen]);
      else callback(null, chosen.address, chosen.family);
    });
  };
}

function cutOff(): void {
  gapUntil = Infinity;
  for (const socket of connecting) socket.destroy(new SilenceError("no connection in time"));
}

function endAttempt(): void {
  if (--attempts > 0 || !period) return;
  cancel(period.timer);
  gapUntil = now() - period.began >= LONG_PERIOD ? now() + GAP : 0;
  period = undefined;
}
