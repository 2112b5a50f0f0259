package brama.client.internal.admission;

import brama.client.State;
import brama.client.internal.admission.ReportBuffer.Flush;
import brama.client.internal.admission.items.Outcomes.Item;
import brama.client.internal.admission.items.Tally.Kind;
import brama.client.internal.admission.offline.OfflineBreaker;
import brama.client.internal.admission.view.View;
import brama.client.internal.base.OfflineChoice;
import brama.client.internal.base.Settings;
import brama.client.internal.outcome.Cause;
import java.util.HashMap;
import java.util.Map;

/**
 * Counts the consecutive failures of this client, and acts on them before the cluster can.
 *
 * <p>A failure, or the success that ends a streak of failures, can change the cluster's decision,
 * so it needs an urgent report. A streak that is long enough to open the circuit also begins a
 * hold, so that no more calls reach the dependency while that report is on its way. Without the
 * cluster, such a streak opens the offline breaker instead.
 *
 * <p>Needs the gate's lock. See "When to report" and "Hold" in docs/internals/protocol.md.
 */
final class ConsecutiveFailures {
  private static final class Streak {
    long began;
    long failures;
    long unsampled;
  }

  /** Whether the next success is reported at once, to tell that the failures have ended. */
  boolean reportNextSuccess;

  private final GateState gate;
  private final ReportBuffer buffer;

  /** A streak for each error class that has its own rule. The key "" is for all other failures. */
  private final Map<String, Streak> streaks = new HashMap<>();

  ConsecutiveFailures(GateState gate, ReportBuffer buffer) {
    this.gate = gate;
    this.buffer = buffer;
  }

  boolean isEmpty() {
    return streaks.isEmpty();
  }

  /** Returns the length of the longest streak. */
  long count() {
    long most = 0;
    for (Streak streak : streaks.values()) {
      most = Math.max(most, streak.failures);
    }
    return most;
  }

  void clear() {
    streaks.clear();
  }

  boolean needsUrgentReport(boolean failed) {
    return failed ? gate.report.failures() : reportNextSuccess;
  }

  void onSuccess() {
    reportNextSuccess = false;
    clear();
  }

  /** Counts the failure that {@code item} has just got. An excused one extends no streak. */
  void onFailure(Item item, Cause failure, boolean excused, boolean sampled, long now) {
    View view = gate.view;
    OfflineBreaker breaker = gate.breaker;
    // The cluster must learn at once when the failures end. Sampled successes tell it too.
    reportNextSuccess |= gate.report.failures() && !gate.report.samples();
    String key = view.ruleFor(failure);
    item.rule = key;
    if (excused) {
      return;
    }
    Streak streak = streaks.computeIfAbsent(key, _ -> new Streak());
    streak.began = streak.failures++ == 0 ? now : streak.began;
    streak.unsampled += sampled ? 0 : 1;
    View.ClassRule rule = view.classes.get(key);
    long threshold =
        rule != null
            ? rule.holdAfter()
            : breaker != null ? view.offline.failures() : view.holdAfter;
    if (streak.failures < threshold) {
      return;
    }
    if (breaker != null && breaker.state == State.CLOSED) {
      breaker.open(failure.reason(), now + view.offline.open());
    } else if (breaker == null && gate.hold == null && view.modeUntil == 0) {
      // The cluster counts only sampled failures and could miss the streak, so a fast one counts as
      // sampled.
      boolean isBurst = (now - streak.began) / threshold <= gate.report.burst();
      item.sampled.add(Kind.FAILURES, isBurst ? streak.unsampled : 0, "");
      buffer.flushEarly(Flush.URGENT);
      beginHold(failure, now);
    }
  }

  private void beginHold(Cause failure, long now) {
    Settings settings = gate.context.settings;
    if (settings.onUnreachable == OfflineChoice.ALLOW) {
      clear();
    } else {
      gate.hold = new Hold(now + settings.acquireTimeout, failure.reason());
      // If the offline breaker takes over from this hold, the shadow breaker says when it probes.
      gate.shadow.open(gate.view.offline, now);
    }
  }
}
