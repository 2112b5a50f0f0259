// What is wrong with Brama itself: nodes, webhooks, backups, and the room for circuits.

import { visible } from "./format.js";

/** @typedef {{ summary: string, message?: string }} Problem `summary` has a few words. */

/**
 * Each problem once, although several nodes list those of webhooks.
 * @param {Pick<import("./types.js").NodeList, "nodes" | "contact">} list
 * @returns {Problem[]}
 */
export function problemsOf({ nodes, contact }) {
  /** @type {Map<string, string | undefined>} */
  const messages = new Map();
  for (const { node_id: id, status } of nodes) {
    if (!status) messages.set(`Node ${id} does not answer`, undefined);
    for (const { kind, subject, message } of status?.problems ?? []) {
      // A leader that has lost the others commits nothing either, until it steps down.
      if (kind === "stalled" && (contact === "no_majority" || contact === "cut_off")) continue;
      const summaries = new Map([
        ["stalled", "The cluster is stalled"],
        ["circuits_near_limit", `The table of circuits is almost full${subject ? `, and the service ${visible(subject)} has the most` : ""}`],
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
