/**
 * Counts the outcomes of calls for the offline breaker, which decides while the cluster cannot: its
 * probes close or reopen it, and a failure rate can open it. The shadow breaker gets every outcome,
 * so that it is up to date when the client goes offline. See "Offline breaker" in
 * docs/internals/protocol.md.
 */

import type { Failure } from "../../outcome/failure.js";
import type { CircuitState } from "../state.js";
import type { Ticket } from "../ticket.js";

/** Counts a success or a failure. A failure that `isExempt` has still got an answer. */
export function recordOffline(
  state: CircuitState,
  ticket: Ticket,
  failure: Failure | undefined,
  isExempt: boolean,
  now: number,
): void {
  const breaker = state.offlineBreaker(now);
  const rules = state.view.offline;
  if (failure && !isExempt) {
    state.shadow.onFailure(rules, now);
    // The failure of a probe that another one has replaced does not count. Its success does.
    if (breaker?.probe !== ticket) return;
    const until = breaker.inherited ? state.shadow.retryAt(rules, now) : now + rules.open;
    breaker.enter("open", failure.reason, until);
    return;
  }
  if (!failure) state.shadow.close();
  if (!breaker || breaker.probes !== ticket.probes) return;
  breaker.enter("closed");
  state.runs.clear();
  state.suspended = false;
  state.recoveredAt = now;
}

/** Opens the offline breaker when the recent calls reach the policy's failure rate. */
export function feedOfflineWindow(
  { breaker, view }: CircuitState,
  failure: Failure | undefined,
  now: number,
): void {
  if (breaker?.state === "closed" && breaker.window.add(!!failure, view.offline, now)) {
    breaker.enter("open", failure?.reason ?? "too many calls fail", now + view.offline.open);
  }
}
