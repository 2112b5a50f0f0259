package brama.client.internal.admission;

import brama.client.Call;
import brama.client.Circuit;
import brama.client.Failure;
import brama.client.Outcome;
import brama.client.RejectedException;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.base.Checks;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Stalls;
import brama.client.internal.base.Throwables;
import brama.client.internal.outcome.Cause;
import brama.client.internal.outcome.Classifier;
import brama.client.internal.outcome.FailureKind;
import brama.client.internal.outcome.Results;
import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicIntegerFieldUpdater;
import org.jspecify.annotations.Nullable;

/**
 * An admitted call, with what the circuit's {@link Gate} must remember to count its end.
 *
 * <p>The circuit can change while a call runs. For example, a call is admitted in generation 7,
 * hangs through a whole outage, and fails in generation 10. Its ticket still says 7, so the failure
 * cannot open the circuit again. The program ends the call through the methods of {@link Call}.
 * Only the first end counts, and {@link #count} does that work.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>generation: a number that the cluster raises when a circuit changes its state or stops the
 *       fleet. A call belongs to the generation that has admitted it.
 *   <li>origin: the cluster and the generation of the view that has admitted a call.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>overdue sibling: a call that began together with a probe, and has waited too long for that
 *       probe's end.
 *   <li>slot: one of the running calls that the limit of an adaptive circuit allows.
 *   <li>inner call: a call that begins inside another call of the same circuit, its outer call.
 *   <li>lane: the fast path on which the calls of a healthy circuit take no lock.
 *   <li>past call: a call that an adapter, such as that for Resilience4j, reports only after its
 *       end.
 *   <li>stall: a time in which this process did not run, as in a long garbage collection.
 * </ul>
 */
public final class Ticket implements Call {
  private static final int RUNNING = 0;
  private static final int SLOW = 1;
  private static final int ENDED = 2;
  private static final int MAX_INNER_FAILURES = 3;
  private static final AtomicIntegerFieldUpdater<Ticket> PHASE =
      AtomicIntegerFieldUpdater.newUpdater(Ticket.class, "phase");

  final Gate gate;
  final Origin origin;
  public final long began;

  /** The time after which the call is slow, or 0. */
  public final long slow;

  // `Decide` sets these fields before the caller gets the ticket.
  public String permit = "";
  public boolean probe;

  /**
   * Whether the call has passed as an overdue sibling. Its inner calls then pass too, since their
   * rejection would cancel the probe.
   */
  boolean overdue;

  /** How long the call has waited for its admission. */
  long waited;

  /** The counter in which the call counts as running, or null. */
  Load.@Nullable Cohort cohort;

  /** The outer call whose slot this call shares. */
  public @Nullable Ticket slotOwner;

  /**
   * Whether this is a past call that ends outside any call. It can have begun inside one, on
   * another thread.
   */
  public boolean isStray;

  // Only probes use these fields.
  @Nullable Object period;
  public volatile @Nullable Thread acquirer;

  /** Whether the thread that has begun this probe has thrown a rejection of the same circuit. */
  volatile boolean sawRejection;

  public boolean cancelled;

  /** The call's cell among the {@link RunningCalls}. An int would enlarge each ticket. */
  short cell = RunningCalls.NONE;

  private final Handle handle;

  /** The duration that the program has stated with {@link #took}, or -1. */
  private long stated = -1;

  private volatile int phase;

  /**
   * The failures of inner calls. Needs the gate's lock. A call on the lane can read an old count,
   * which is harmless, because the lane is open only while all calls pass.
   */
  private byte innerFailures;

  public Ticket(Gate gate, Handle handle, Origin origin, long began, long slow) {
    this.gate = gate;
    this.handle = handle;
    this.origin = origin;
    this.began = began;
    this.slow = slow;
  }

  public boolean isRunning() {
    return phase != ENDED;
  }

  private boolean hasOwnSlot() {
    return cohort != null && !cohort.isShared();
  }

  /**
   * Returns whether inner calls share this call's slot. A call that lasts for hours must not exempt
   * them for so long. So the sharing ends with the generation, after 3 failed inner calls, or after
   * one while the circuit has stopped the fleet. A probe always shares.
   */
  boolean sharesSlot() {
    boolean works =
        gate.view.down
            ? innerFailures == 0 && gate.strayFailedAt < began
            : innerFailures < MAX_INNER_FAILURES;
    return probe || (works && origin.equals(gate.origin()));
  }

  /** Tells this call's failure to the call around it. Needs the gate's lock. */
  void onFailed(long now) {
    if (slotOwner != null && slotOwner.innerFailures < MAX_INNER_FAILURES) {
      slotOwner.innerFailures++;
    } else if (isStray) {
      gate.strayFailedAt = now;
    }
  }

  boolean hasStatedDuration() {
    return stated >= 0;
  }

  long duration(long now) {
    return stated >= 0 ? stated : Math.max(now - began, 0);
  }

  /** Returns whether the call is slow, without the time that the process has stalled. */
  boolean isSlow(long now) {
    return slow > 0
        && duration(now) >= slow
        && duration(now) - gate.context.stalls.stalledSince(began) >= slow;
  }

  private FailureKind kindOf(Throwable error) {
    return FailureKind.of(error, gate.succeededAt > began);
  }

  /** Marks the call as slow. Returns false if it has ended, or was slow already. */
  boolean becomeSlow() {
    return PHASE.compareAndSet(this, RUNNING, SLOW);
  }

  @Override
  public boolean isProbe() {
    return probe;
  }

  @Override
  public Call took(Duration duration) {
    stated = Checks.nanos(duration);
    return this;
  }

  @Override
  public <T extends @Nullable Object, E extends Throwable> T inside(Circuit.Work<T, E> work)
      throws E {
    // A shared slot is not passed on, so that it ends with the call that owns it.
    return probe || overdue || hasOwnSlot() ? Scope.run(this, work) : work.call();
  }

  @Override
  public Outcome succeed() {
    return end(Outcome.SUCCESS, null);
  }

  @Override
  public Outcome succeedWith(@Nullable Object result) {
    noteIfUnseen(result, Results.of(result));
    return succeed();
  }

  @Override
  public Outcome failWith(Failure failure, Object result) {
    return end(Outcome.FAILURE, handle.classifier().describe(failure, result));
  }

  @Override
  public Outcome fail(Throwable error) {
    Throwable cause = Throwables.unwrap(error);
    return isRejectedInside(cause)
        ? endWith(cause)
        : end(
            Outcome.FAILURE, handle.classifier().describe(cause, FailureKind.of(cause), gate.view));
  }

  @Override
  public Outcome failUnlessLocal(Throwable error) {
    FailureKind kind = kindOf(error);
    boolean bySibling =
        probe
            && kind == FailureKind.CANCELLED
            && gate.get(() -> gate.probes.onCancelled(this, Clock.read()));
    return kind == FailureKind.CALLER || bySibling ? endWith(error) : fail(error);
  }

  @Override
  public Outcome fail(Failure failure) {
    return end(Outcome.FAILURE, handle.classifier().describe(failure));
  }

  @Override
  public Outcome endWith(Throwable error) {
    return isRunning() ? endWithError(error) : Outcome.IGNORED;
  }

  @Override
  public Outcome ignore() {
    return end(Outcome.IGNORED, null);
  }

  @Override
  public Outcome cancel() {
    if (!isRunning()) {
      return Outcome.IGNORED;
    } else if (sawRejection && Thread.currentThread().equals(acquirer)) {
      gate.probes.widen(); // The rejection of an inner call has left the `try` of this one.
    }
    cancelled = true;
    Cause failure = handle.classifier().dropped(duration(Clock.read()));
    return end(failure == null ? Outcome.IGNORED : Outcome.FAILURE, failure);
  }

  @Override
  public void forget() {
    if (probe) {
      cancelled = true;
      ignore();
    } else if (PHASE.getAndSet(this, ENDED) != ENDED) {
      gate.running.remove(this);
      gate.load.end(this, Outcome.IGNORED, null);
    }
  }

  @Override
  public void detach() {
    if (cohort != null && isRunning()) {
      Scope.onDetach(this);
      if (!cohort.isShared()) {
        cohort.detached().incrementAndGet();
      }
      cohort = null;
    }
    forget();
  }

  /** Ends the call as its result says. */
  public void endWithResult(@Nullable Object result, Results kind) {
    if (kind != Results.HTTP) {
      noteIfUnseen(result, kind);
    }
    Cause failure = handle.classifier().failureOf(result, kind, gate.report.load());
    end(failure == null ? Outcome.SUCCESS : Outcome.FAILURE, failure);
  }

  /** Warns if the failures of such a result do not count. */
  public void noteIfUnseen(@Nullable Object result, Results kind) {
    handle.classifier().noteIfUnseen(gate.name, result, kind);
  }

  private Outcome endWithError(Throwable thrown) {
    Classifier classifier = handle.classifier();
    Throwable error = Throwables.unwrap(thrown);
    FailureKind kind = kindOf(error);
    if (kind == FailureKind.CANCELLED) {
      return cancel();
    } else if (kind == FailureKind.CALLER) {
      if (isRejectedInside(error)) {
        gate.probes.widen();
      }
      return ignore();
    } else if (classifier.ignores(error)) {
      return ignore();
    }
    return classifier.accepts(error)
        ? succeed()
        : end(Outcome.FAILURE, classifier.describe(error, kind, gate.view));
  }

  /** Returns whether a probe ends with a rejection by its own circuit. */
  private boolean isRejectedInside(Throwable error) {
    return probe && Throwables.find(error, this::isOwnRejection) != null;
  }

  private boolean isOwnRejection(Throwable error) {
    return error instanceof RejectedException rejected
        && rejected.rejection().circuit().equals(gate.name);
  }

  private Outcome end(Outcome outcome, @Nullable Cause failure) {
    Outcome counted = count(outcome, failure);
    tell(counted);
    return counted == null ? Outcome.IGNORED : counted;
  }

  /** Runs the hook, unless the outcome is null. */
  public void tell(@Nullable Outcome outcome) {
    if (outcome != null && gate.context.settings.onCall != null) {
      gate.tell(outcome, duration(Clock.read()));
    }
  }

  /** Ends the call without running code of the program. Returns null if it had ended. */
  public @Nullable Outcome count(Outcome outcome, @Nullable Cause failure) {
    int was = PHASE.getAndSet(this, ENDED);
    if (was == ENDED) {
      return null;
    }
    gate.running.remove(this);
    gate.load.end(this, outcome, failure);
    Stalls stalls = gate.context.stalls;
    Lane.Open lane = gate.lane.open;
    double draw =
        lane != null && lane.share() == 0 && outcome == Outcome.SUCCESS
            ? 1
            : ThreadLocalRandom.current().nextDouble();
    if (outcome == Outcome.SUCCESS
        && was == RUNNING
        && !probe
        && lane != null
        && lane.takes(origin, draw)
        && began >= stalls.resumedAt
        // The last tick often shows that the call was fast, which saves reading the clock.
        && (slow == 0 || duration(stalls.tickedAt + Stalls.LATE) < slow || !isSlow(stalls.now()))) {
      // This path reads no clock, and the threads write to the shared field once in a millisecond.
      long earliest = Math.max(began, stalls.tickedAt < Clock.NEVER ? stalls.tickedAt : 0);
      if (earliest - gate.succeededAt > Clock.MILLI) {
        gate.succeededAt = earliest;
      }
      gate.lane.succeed(lane);
      return outcome;
    }
    long now = stalls.now();
    if (outcome == Outcome.SUCCESS) {
      gate.succeededAt = now;
    }
    Cause reported =
        failure == null
            ? null
            : failure.reported(gate.report.load() ? Duration.ofNanos(duration(now)) : null);
    try {
      return gate.get(
          now, () -> gate.recorder.end(this, was == SLOW, outcome, reported, draw, now));
    } finally {
      if (probe) {
        gate.refresh(); // Its siblings can be waiting.
      }
    }
  }
}
