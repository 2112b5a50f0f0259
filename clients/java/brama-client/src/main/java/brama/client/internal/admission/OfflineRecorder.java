package brama.client.internal.admission;

import brama.client.State;
import brama.client.internal.admission.offline.OfflineBreaker;
import brama.client.internal.admission.view.View;
import brama.client.internal.outcome.Cause;
import org.jspecify.annotations.Nullable;

/**
 * Feeds outcomes to the offline breaker while the client decides alone, and to the shadow breaker
 * that times its probes. {@link ConsecutiveFailures} can open the breaker too. Needs the gate's
 * lock. See "Offline" in docs/internals/protocol.md.
 */
@SuppressWarnings("ReferenceEquality") // The breaker knows its probe by identity.
record OfflineRecorder(
    GateState gate, ReportBuffer buffer, ConsecutiveFailures consecutiveFailures) {
  /** The shadow breaker also counts while the client is online, to be ready when it is not. */
  void feedShadow(long count, boolean failed, long now) {
    if (failed) {
      gate.shadow.add(count, true, gate.view.offline, now);
    } else {
      gate.shadow.close();
    }
  }

  /** Opens a closed breaker if these outcomes bring its failure rate to the threshold. */
  void countForRate(long count, @Nullable Cause failure, View.Rules rules, long now) {
    OfflineBreaker breaker = gate.breaker;
    if (breaker != null
        && breaker.state == State.CLOSED
        && breaker.window.add(count, failure != null, rules, now)) {
      breaker.open(failure == null ? "too many calls fail" : failure.reason(), now + rules.open());
    }
  }

  /** An ignored probe has shown nothing, so the next call may probe. */
  void onIgnored(CallState ticket) {
    if (gate.breaker != null && gate.breaker.probe == ticket) {
      gate.breaker.freeSlot();
    }
  }

  /** Reopens or closes the breaker if the call was its probe. A null failure is a success. */
  void endIfProbe(CallState ticket, @Nullable Cause failure, long now) {
    OfflineBreaker breaker = gate.breaker;
    if (breaker == null) {
      return;
    }
    if (failure != null && breaker.probe == ticket) {
      View.Rules rules = gate.view.offline;
      long until = breaker.inherited ? gate.shadow.retryAt(rules, now) : now + rules.open();
      breaker.open(failure.reason(), until);
    } else if (failure == null && breaker.period.equals(ticket.period)) {
      // A probe of this half-open period closes the breaker, even if another has replaced it.
      breaker.close();
      gate.shadow.close();
      consecutiveFailures.clear();
      gate.suspended = false;
      buffer.recoveredAt = now;
    }
  }
}
