/**
 * Counts the consecutive failures of this process. When they reach the policy's threshold, the
 * client reports them at once and begins a hold: new calls wait for the cluster's answer, so that
 * no more of them reach the dependency than with a local breaker. Without the cluster, they open
 * the offline breaker instead. See "Hold" in docs/internals/protocol.md.
 */

import type { Failure } from "../../outcome/failure.js";
import type { GateContext } from "../context.js";
import type { CircuitState } from "../state.js";
import type { Item } from "./outcomes.js";

/** Counts a failure that is part of `item`. Returns whether the cluster must be told at once. */
export function countConsecutiveFailure(
  { settings }: GateContext,
  state: CircuitState,
  item: Item,
  failure: Failure,
  sampled: boolean,
  now: number,
): boolean {
  const { view, breaker, runs } = state;
  const rule = (item.rule = view.classes.ruleOf(failure.errorClass));
  const run = runs.get(rule) ?? { began: now, failures: 0, unsampled: 0 };
  runs.set(rule, run);
  run.failures++;
  if (!sampled) run.unsampled++;
  const limit = view.classes.get(rule)?.holdAfter ?? (breaker ? view.offline.failures : view.holdAfter);
  if (run.failures < limit || state.lastKnownMode.forcing(now)) return false;
  if (breaker?.state === "closed") breaker.enter("open", failure.reason, now + view.offline.open);
  if (breaker ?? state.hold) return false;
  // Failures that come this fast are no coincidence, so all of them count as sampled.
  if (now - run.began <= limit * (state.report.burst_ms ?? 0)) item.sampled.add("failures", run.unsampled);
  if (settings.onUnreachable === "allow") {
    // A program that allows all calls without the cluster gets no hold.
    runs.clear();
  } else {
    state.hold = { until: now + settings.acquireTimeout, reason: failure.reason, sent: false };
    state.shadow.open(view.offline, now);
  }
  return true;
}
