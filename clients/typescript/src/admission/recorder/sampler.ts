/**
 * Chooses the calls that are reported at once and in order. If a large fleet reported only its
 * failures at once, scattered failures would look consecutive to the cluster. So each client
 * samples a random share of its calls, whether they succeed or fail. See "Sampling" in
 * docs/internals/protocol.md.
 */

import type { Ticket } from "../ticket.js";
import type { Reporting } from "../view.js";

/** `maxShare` is the node's limit for all circuits of this client. Probes are always sampled. */
export function isSampled(report: Reporting, maxShare: number, ticket: Ticket, failed: boolean): boolean {
  if (report.share === undefined || ticket.permit !== "") return true;
  return Math.random() < Math.min(report.share, maxShare) * (failed ? report.failureFactor : 1);
}
