// What is wrong with Brama itself: nodes, webhooks and backups.

import { visible } from "./format.js";

/** @typedef {{ summary: string, message?: string }} Problem `summary` has a few words. */

/** The summary of the problem that the cluster commits nothing, or fires no timers. */
const STALLED = "The cluster is stalled";

/**
 * Each problem once, although several nodes list those of webhooks.
 * @param {import("./types.js").ClusterNode[]} nodes
 * @returns {Problem[]}
 */
export function problemsOf(nodes) {
  /** @type {Map<string, string | undefined>} */
  const messages = new Map();
  for (const { node_id: id, status } of nodes) {
    if (!status) messages.set(`Node ${id} does not answer`, undefined);
    for (const { kind, subject, message } of status?.problems ?? []) {
      const summaries = new Map([
        ["stalled", STALLED],
        ["webhook_failing", `Webhook ${visible(subject)} fails`],
        ["webhook_paused", `Webhook ${visible(subject)} is paused`],
        ["token_expiring", `Token ${visible(subject)} expires soon`],
        ["backup_failing", `Backups of node ${id} fail`],
      ]);
      messages.set(summaries.get(kind) ?? `Node ${id}: ${kind.replaceAll("_", " ")} ${visible(subject)}`.trim(), message);
    }
  }
  return [...messages].map(([summary, message]) => ({ summary, message }));
}

/**
 * Whether the cluster is stalled although a majority of its voters answers. A change can then work.
 * @param {import("./types.js").ClusterNode[]} nodes
 */
export function isOnlyStalled(nodes) {
  const voters = nodes.filter(({ voter }) => voter);
  const hasMajority = 2 * voters.filter(({ status }) => status).length > voters.length;
  return hasMajority && nodes.some(({ status }) => status?.problems?.some(({ kind }) => kind === "stalled"));
}
