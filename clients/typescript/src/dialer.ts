/**
 * Opens sockets so that they let the process end.
 *
 * `unref` has no effect on a socket that is connecting, or on a name that is being resolved. If no
 * node answers, overlapping attempts would keep the process alive for ever. So the attempts of all
 * clients share a period. Its end cuts them off, and is followed by a gap without attempts. In that
 * gap, a process without other work ends.
 */

import { lookup } from "node:dns";
import { connect, isIP, type LookupFunction, type Socket } from "node:net";
import { connect as connectTls, type SecureContext } from "node:tls";

import type { Endpoint } from "./settings.js";
import { later, now } from "./time.js";

const GAP = 20;
/** Shorter periods end often enough by themselves. */
const LONG_PERIOD = 100;

const connecting = new Set<Socket>();
/** Sockets that connect, and names that are being resolved. */
let attempts = 0;
let period: { began: number; timer: NodeJS.Timeout } | undefined;
/** Infinite while a period that was cut off waits for the resolver, which cannot be interrupted. */
let gapUntil = 0;

/** How long to wait before asking again, or 0 if `dial` may be called now. */
export function dialDelay(): number {
  return Math.min(Math.max(gapUntil - now(), 0), GAP);
}

/** Begins to connect. A period that this call begins lasts for at most `limit`. */
export function dial(node: Endpoint, secureContext: SecureContext | undefined, limit: number): Socket {
  const options = { host: node.host, port: node.port, lookup: countedLookup };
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

const countedLookup: LookupFunction = (host, options, callback) => {
  lookup(host, options, (error, address, family) => {
    endAttempt();
    callback(error, address, family);
  });
  attempts++;
};

function cutOff(): void {
  gapUntil = Infinity;
  for (const socket of connecting) socket.destroy(new Error("no connection in time"));
}

function endAttempt(): void {
  if (--attempts > 0 || !period) return;
  clearTimeout(period.timer);
  gapUntil = now() - period.began >= LONG_PERIOD ? now() + GAP : 0;
  period = undefined;
}
