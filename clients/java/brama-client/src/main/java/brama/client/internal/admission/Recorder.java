package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;

import brama.client.Outcome;
import brama.client.internal.admission.ReportBuffer.Calls;
import brama.client.internal.admission.ReportBuffer.Flush;
import brama.client.internal.admission.items.Outcomes.Item;
import brama.client.internal.admission.items.Sampler;
import brama.client.internal.admission.items.Tally.Kind;
import brama.client.internal.admission.offline.RateWindow;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Reporting;
import brama.client.internal.base.Clock;
import brama.client.internal.outcome.Cause;
import org.jspecify.annotations.Nullable;

/**
 * Takes the outcome of each finished call, decides whether it counts, and passes it on:
 *
 * <ul>
 *   <li>{@link ReportBuffer} keeps it until the next report.
 *   <li>{@link Sampler} chooses the calls that a large fleet reports at once.
 *   <li>{@link ConsecutiveFailures} asks for an urgent report, or begins a hold.
 *   <li>{@link RateAlarm} reports early when this client's failure rate reaches the threshold.
 *   <li>{@link OfflineRecorder} opens and closes the offline breaker.
 *   <li>{@link Streams} decides whether a stream counts at its first item or at its end.
 * </ul>
 *
 * <p>All of these need the gate's lock. See "When to report" and "Lost time" in
 * docs/internals/protocol.md.
 */
public final class Recorder {
  /** A timeout always counts if the call has lost less than this to waits and process pauses. */
  private static final long LEAST_LOST_TIME = 10 * MILLI;

  final ConsecutiveFailures consecutiveFailures;
  final RateAlarm rateAlarm;

  private final GateState gate;
  private final Lane lane;
  private final Probes probes;
  private final ReportBuffer buffer;
  private final OfflineRecorder offline;
  private final Streams streams = new Streams();

  Recorder(GateState gate, Lane lane, Probes probes, ReportBuffer buffer) {
    this.gate = gate;
    this.lane = lane;
    this.probes = probes;
    this.buffer = buffer;
    consecutiveFailures = new ConsecutiveFailures(gate, buffer);
    rateAlarm = new RateAlarm(buffer);
    offline = new OfflineRecorder(gate, buffer, consecutiveFailures);
  }

  /**
   * Counts the end of a call, and returns how it has counted, which can be as ignored.
   *
   * @param countedSlow whether the call was counted as slow while it ran
   * @param draw a random number from 0 to 1. A low one samples the call
   */
  public Outcome end(
      CallState ticket,
      boolean countedSlow,
      Outcome outcome,
      @Nullable Cause failure,
      double draw,
      long now) {
    Streams.Progress stream = ticket.stream;
    if (stream != null) {
      countedSlow = stream.wasSlow; // Its first item has already counted as the answer.
    } else if (outcome == Outcome.IGNORED) {
      gate.unanswered.onIgnored(ticket, now);
    } else {
      gate.unanswered.onAnswer();
    }
    if (ticket.probe) {
      // If the end is reported, siblings wait for the answer too.
      probes.onEnd(ticket, outcome, !ticket.permit.isEmpty() && !countedSlow, now);
    }
    boolean pausedProbe = ticket.probe && spansPause(ticket);
    boolean wasSlow = countedSlow || (stream == null && !pausedProbe && ticket.isSlow(now));
    if (wasSlow && !countedSlow) {
      countSlow(ticket, now);
    }
    buffer.expire(now);
    Calls call = callOf(ticket, wasSlow);
    if (pausedProbe
        || outcome == Outcome.IGNORED
        || (failure != null && ignores(ticket, failure, now))) {
      offline.onIgnored(ticket);
      if (!wasSlow) {
        buffer.add(call, Kind.IGNORED, null, now);
      }
      return Outcome.IGNORED;
    }
    probes.onCounted();
    Cause realFailure = failure == null || gate.excuses(failure) ? null : failure;
    if (realFailure != null) {
      ticket.onFailed(now);
      gate.rejections.onFailure(realFailure, now);
    }
    boolean broken = stream != null && realFailure != null;
    if (stream != null && failure == null && stream.counted && judgesByFirstItem()) {
      buffer.addCompleted();
    } else if (!wasSlow || ticket.permit.isEmpty()) {
      // A permit gets only one outcome. For a slow probe, that was "slow".
      countResult(call, failure, failure != null && realFailure == null, draw, now).broken +=
          broken ? 1 : 0;
    }
    if (broken) {
      streams.onBreak(ticket.duration(now));
    } else if (failure == null && ticket.probe) {
      streams.onSuccess();
    }
    offline.endIfProbe(ticket, realFailure, now);
    return outcome;
  }

  /** Counts the first item of a stream as its answer and, while streams work, as a success. */
  void onFirstItem(CallState ticket, boolean countedSlow, long now) {
    gate.unanswered.onAnswer();
    boolean pausedProbe = ticket.probe && spansPause(ticket);
    var stream = new Streams.Progress(now, countedSlow || (!pausedProbe && ticket.isSlow(now)));
    if (stream.wasSlow && !countedSlow) {
      countSlow(ticket, now);
    } else if (!stream.wasSlow && !ticket.probe && judgesByFirstItem()) {
      countStream(ticket, stream, now);
    } else {
      stream.awaitsFlow = !stream.wasSlow && (ticket.probe || ticket.duringOutage);
    }
    ticket.stream = stream;
  }

  /** Counts a stream that has flowed for long enough, so that an endless one can end an outage. */
  void onLaterItem(CallState ticket, Streams.Progress stream, long now) {
    if (stream.awaitsFlow && !spansPause(ticket) && streams.hasFlowed(stream, now)) {
      stream.awaitsFlow = false;
      streams.onSuccess();
      probes.onEnd(ticket, Outcome.SUCCESS, !ticket.permit.isEmpty(), now);
      countStream(ticket, stream, now);
      offline.endIfProbe(ticket, null, now);
      ticket.probe = false;
      ticket.permit = "";
    }
  }

  private boolean judgesByFirstItem() {
    return streams.judgesByFirstItem(gate.view, gate.context.status.standalone);
  }

  private void countStream(CallState ticket, Streams.Progress stream, long now) {
    stream.counted = true;
    probes.onCounted();
    buffer.expire(now);
    countResult(callOf(ticket, false), null, false, Sampler.draw(), now).firstItems++;
  }

  /** Counts the successes that took the lane. None of them was sampled. */
  void countLane() {
    long count = lane.take();
    if (count > 0) {
      // The lane keeps no times, so date the successes at the last tick of the client's timer. The
      // present time would make successes from before a long pause look new.
      long time =
          Math.max(Math.min(gate.context.stalls.tickedAt, Clock.read()), buffer.recoveredAt);
      buffer.expire(time);
      gate.unanswered.onAnswer();
      countResult(new Calls(lane.origin, "", false, count, 0), null, false, 1, time);
    }
  }

  /** Counts a running call as slow, unless it has ended or was counted so before. */
  public void onSlow(CallState ticket, long now) {
    if (!(ticket.probe && spansPause(ticket)) && ticket.becomeSlow()) {
      countSlow(ticket, now);
    }
  }

  /**
   * Returns the fraction of successes that must take the lock instead of the lane: all while any
   * can cause a report or end consecutive failures, and otherwise the sampled ones.
   */
  double lockedShare() {
    Reporting report = gate.report;
    RateWindow window = gate.breaker == null ? rateAlarm.window : gate.breaker.window;
    if (consecutiveFailures.reportNextSuccess
        || !consecutiveFailures.isEmpty()
        || report.everyCalls() < Long.MAX_VALUE
        || window.isHigh(gate.view.offline)) {
      return 1;
    }
    return Sampler.share(report, gate.context.pace);
  }

  /** Forgets the calls so far, so that they count for no rate. */
  void forgetCalls() {
    buffer.outcomes.period = new Item();
    rateAlarm.reset();
  }

  private void countSlow(CallState ticket, long now) {
    buffer.expire(now);
    buffer.add(callOf(ticket, false), Kind.SLOW, null, now);
    if (gate.report.slowCalls()) {
      buffer.flushEarly(Flush.URGENT);
    }
  }

  /**
   * Counts successes or a failure, and checks whether they need a report or meet a rule. Returns
   * their item. An {@code excused} failure is a client error.
   */
  private Item countResult(
      Calls calls, @Nullable Cause failure, boolean excused, double draw, long now) {
    Reporting report = gate.report;
    boolean failed = failure != null;
    boolean hasPermit = !calls.permit().isEmpty();
    boolean sampled = hasPermit || Sampler.samples(report, gate.context.pace, failed, draw);
    Item item = buffer.addResult(calls, failure, sampled, now);
    if (!excused) {
      offline.feedShadow(calls.count(), failed, now);
    }
    // The rest is only for ordinary calls that can change the state.
    boolean current = calls.origin().equals(gate.origin());
    if (hasPermit || !(current || calls.origin().generation() < 0)) {
      return item;
    }
    if (consecutiveFailures.needsUrgentReport(failed)) {
      buffer.flushEarly(Flush.URGENT);
    } else if (sampled && report.samples()) {
      buffer.flushEarly(Flush.DEFERRABLE);
    }
    if (failure == null) {
      consecutiveFailures.onSuccess();
      streams.onSuccess();
    } else {
      consecutiveFailures.onFailure(item, failure, excused, sampled, now);
    }
    View.Rules rules = gate.view.offline;
    if (!excused && rules.rate() != 0) {
      if (report.rates() && current) {
        rateAlarm.add(calls.count(), failed, rules, now);
      }
      offline.countForRate(calls.count(), failure, rules, now);
    }
    return item;
  }

  private Calls callOf(CallState ticket, boolean wasSlow) {
    boolean old = ticket.permit.isEmpty() && spansPause(ticket);
    return new Calls(
        old ? Origin.TOTALS : ticket.origin, ticket.permit, wasSlow, 1, ticket.clientError);
  }

  /** A call during which the process has paused says nothing about the dependency. */
  private boolean spansPause(CallState ticket) {
    return !gate.context.status.standalone && ticket.began < gate.context.stalls.resumedAt;
  }

  /** Returns whether the policy ignores the failure's class, or lost time explains a timeout. */
  private boolean ignores(CallState ticket, Cause failure, long now) {
    if (gate.view.ignores(failure.errorClass())) {
      return true;
    } else if (!failure.isTimeout()) {
      return false;
    }
    Streams.Progress stream = ticket.stream;
    if (stream != null) {
      // Only the wait for the next item has timed out, however long the stream was.
      long stalled = gate.context.stalls.stalledSince(stream.lastAt);
      return stalled >= LEAST_LOST_TIME && stalled > (now - stream.lastAt) / 2;
    }
    long lost = ticket.waited + gate.context.stalls.stalledSince(ticket.began);
    long whole = ticket.waited + ticket.duration(now);
    return (ticket.waited >= LEAST_LOST_TIME && ticket.waited > whole / 10)
        || (lost >= LEAST_LOST_TIME && lost > whole / 2);
  }
}
