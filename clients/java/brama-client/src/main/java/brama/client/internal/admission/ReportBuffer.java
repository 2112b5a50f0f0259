package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.internal.admission.context.GateContext;
import brama.client.internal.admission.items.Outcomes;
import brama.client.internal.admission.items.Outcomes.Item;
import brama.client.internal.admission.items.Outcomes.Taken;
import brama.client.internal.admission.items.Sampler;
import brama.client.internal.admission.items.Tally.Kind;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View.Reporting;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.outcome.Cause;
import java.util.EnumSet;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/**
 * Keeps the outcomes of a circuit until the next report takes them, and can ask for that report
 * early. It chooses the generation that each outcome counts for, and {@link Outcomes} sums them up
 * in items. Needs the gate's lock. See "Items" in docs/internals/protocol.md.
 */
public final class ReportBuffer {
  /** One call, or many successes from the lane. {@code permit} is "" unless it is a probe's. */
  record Calls(Origin origin, String permit, boolean wasSlow, long count, int clientError) {}

  /** The kinds of early reports. */
  enum Flush {
    URGENT,
    /** A busy node may delay it for a moment. */
    DEFERRABLE,
    /** The next regular report, sent before its time. Only these count for failure rates. */
    REGULAR
  }

  public final Outcomes outcomes = new Outcomes();

  /** When a successful probe last closed the offline breaker. Earlier outcomes are stale. */
  long recoveredAt = -NEVER;

  private final GateState gate;
  private final Load load;
  private final Probes probes;

  /** The early reports that have been requested since the last report. */
  private final Set<Flush> requested = EnumSet.noneOf(Flush.class);

  ReportBuffer(GateState gate, Load load, Probes probes) {
    this.gate = gate;
    this.load = load;
    this.probes = probes;
  }

  /** Adds successes or a failure, and returns their item. */
  Item addResult(Calls calls, @Nullable Cause failure, boolean sampled, long now) {
    Kind kind = failure == null ? Kind.SUCCESSES : Kind.FAILURES;
    Item item = add(calls, kind, failure, now);
    item.sampled.add(kind, sampled ? calls.count : 0, "");
    if (failure == null && calls.clientError != 0) {
      item.addClientErrors(calls.clientError, calls.count);
    }
    // An item states only the Retry-After of its last failure, so it takes no later outcome.
    if (failure != null && failure.retryAfter() != null && gate.report.retryAfter()) {
      item.complete = true;
      flushEarly(Flush.URGENT);
    }
    return item;
  }

  /** Adds outcomes of any kind, and returns their item. */
  Item add(Calls calls, Kind kind, @Nullable Cause failure, long now) {
    GateContext context = gate.context;
    Reporting report = gate.report;
    // The generations of a cluster that another one has replaced mean nothing to the new one.
    String cluster = calls.origin.cluster();
    long generation =
        cluster.isEmpty() || cluster.equals(context.clusterId) ? calls.origin.generation() : 0;
    // Few items can wait, so calls of earlier generations share the item for the totals.
    boolean late =
        generation == 0
            || (generation > 0
                && generation < gate.view.generation
                && (failure == null || failure.retryAfter() == null));
    Item item =
        context.status.isAlone() || (late && calls.permit.isEmpty())
            ? outcomes.old()
            : outcomes.itemFor(
                generation,
                calls.permit,
                failure == null ? null : gate.view.ruleFor(failure),
                failure,
                now);
    item.add(kind, calls.count, failure, calls.wasSlow);
    dropIfClosed(calls.wasSlow ? 0 : calls.count);
    if (!calls.permit.isEmpty()) {
      flushEarly(Flush.URGENT);
    } else if ((report.rates() || report.everyCalls() < Long.MAX_VALUE)
        && generation > 0
        && generation == gate.view.generation) {
      Item period = outcomes.period;
      // For a failure rate, a client error counts as a success.
      period.add(
          failure != null && gate.excuses(failure) ? Kind.SUCCESSES : kind,
          calls.count,
          null,
          calls.wasSlow);
      period.began = Math.min(period.began, now);
      if (period.summary.calls() >= report.everyCalls()) {
        flushEarly(Flush.REGULAR);
      }
    }
    return item;
  }

  /** Adds the good end of a stream that has counted as a success before. */
  void addCompleted() {
    outcomes.old().completed++;
    dropIfClosed(1);
  }

  void addRejection() {
    outcomes.old().summary.rejected++;
    dropIfClosed(1);
  }

  /** Gives an unused permit back, by reporting it as ignored. */
  public void returnPermit(Origin origin, String permit) {
    if (!permit.isEmpty()) {
      add(new Calls(origin, permit, false, 1, 0), Kind.IGNORED, null, Clock.read());
    }
  }

  /**
   * Asks for an early report, unless an equal request is pending. Each request takes a lock that
   * all circuits share, so a burst of failures must make only one.
   */
  void flushEarly(Flush kind) {
    if (!gate.context.status.isAlone() && requested.add(kind)) {
      gate.context.uplink.report(gate.name, kind == Flush.DEFERRABLE, kind == Flush.REGULAR);
    }
  }

  /** Removes the waiting outcomes, and returns them as the items of a report. */
  public List<Taken> take(boolean regular, long now) {
    requested.clear();
    expire(now);
    // The answer to this report ends the hold, and the wait for the probes that have ended.
    if (gate.hold != null) {
      gate.hold.sent = true;
    }
    probes.onSent();
    List<Taken> items = outcomes.take(gate.report, gate.view.generation, regular);
    if (gate.report.load() && !items.isEmpty()) {
      Json state = load.state(Sampler.share(gate.report, gate.context.pace), now);
      items.forEach(taken -> taken.item().put("load", state));
    }
    if (regular) {
      gate.unanswered.addTo(items, load.unanswered(now), now);
    }
    return items;
  }

  /** Returns the time before which outcomes are too old to open the circuit. */
  public long oldBefore(long now) {
    long interval = Math.min(gate.context.reportInterval(), gate.report.every());
    long age = Math.max(gate.view.offline.window(), 2 * interval);
    return Math.max(Math.max(recoveredAt, gate.context.stalls.resumedAt), now - age);
  }

  /** Moves the outcomes that are too old to the totals, which change no state. */
  void expire(long now) {
    outcomes.expire(oldBefore(now));
  }

  /** Discards the waiting outcomes if the client is closed, because no report will follow. */
  private void dropIfClosed(long count) {
    if (gate.context.status.closed && !gate.context.status.standalone) {
      outcomes.take(gate.report, 0, false);
      gate.context.status.drop(count, "the client is closed");
    }
  }
}
