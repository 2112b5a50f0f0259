/**
 * Chooses the calls that are reported at once and in order. If a large fleet reported only its
 * failures at once, scattered failures would look consecutive to the cluster. So each client
 * samples a random share of its calls, whether they succeed or fail. See "Sampling" in
 * docs/internals/protocol.md.
 */

import type { Reporting } from "../../base/wire.js";
import type { Ticket } from "../ticket.js";

/** `maxShare` is the node's limit for all circuits of this client. Probes are always sampled. */
export function isSampled(report: Reporting, maxShare: number, ticket: Ticket, failed: boolean): boolean {
  if (report.share === undefined || ticket.permit !== "") return true;
  const factor = failed ? Math.max(report.failure_factor ?? 1, 1) : 1;
  return Math.random() < Math.min(report.share, maxShare) * factor;
}
