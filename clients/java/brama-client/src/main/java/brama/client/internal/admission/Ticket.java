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
import org.jspecify.annotations.Nullable;

/**
 * An admitted call, with all that is needed to count its end. The program ends the call through the
 * methods of {@link Call}. Only the first end counts, and {@link #count} does that work.
 *
 * <p>The circuit can change while a call runs, and a late outcome must not change its new state. So
 * the ticket remembers the circuit's <i>generation</i>, a number that the cluster raises at each
 * change of the state. For example, a call is admitted in generation 7. It hangs while the circuit
 * opens (8), becomes half-open (9) and closes (10), and then it fails. Its ticket still says 7, so
 * the failure cannot open the circuit again.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>gate: the object that has all that this process knows about one circuit. It admits or
 *       rejects that circuit's calls.
 *   <li>origin: the id of the cluster and the generation at the time when a call was admitted.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>sibling: a call of the same circuit that begins beside a probe, before that probe is 100 ms
 *       old. It can have to wait for the probe's end.
 *   <li>overdue sibling: a call that began together with a probe, and has waited too long for that
 *       probe's end. A few such calls are admitted beside the probe.
 *   <li>slot: the place of one running call. In an overload, the cluster limits how many slots each
 *       client has.
 *   <li>inner call: a call that begins inside another call of the same circuit, which is its
 *       <i>outer call</i>.
 *   <li>stop: an adaptive circuit rejects nearly all calls of the fleet without opening, because
 *       its dependency is down.
 *   <li>slow call: a call that runs for longer than a time that the policy sets. It counts as slow
 *       at that moment, even if it never ends.
 *   <li>lane: the fast path on which the calls of a healthy circuit are admitted and counted
 *       without a lock. It is <i>open</i> while calls may use it.
 *   <li>past call: a call of which the client learns only after its end, with its duration. The
 *       adapter for Resilience4j counts calls in this way.
 *   <li>stall: a time in which this process did not run, as in a long garbage collection.
 * </ul>
 */
public final class Ticket extends CallState implements Call {
  private final Gate gate;

  /** Has the program's rules for which errors and results count as failures. */
  private final Handle handle;

  public Ticket(Gate gate, Handle handle, Origin origin, long began, long slow) {
    super(origin, began, slow);
    this.gate = gate;
    this.handle = handle;
  }

  @Override
  GateState gate() {
    return gate;
  }

  /**
   * Returns whom an error is about. If another call has succeeded while this one ran, the
   * dependency works. A timeout while waiting for a pool's connection is then the caller's own
   * trouble.
   */
  private FailureKind kindOf(Throwable error) {
    return FailureKind.of(error, gate.succeededAt > began);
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
    // The scope lets inner calls find this call. A call that only borrows a slot gets no scope, so
    // that it cannot lend the slot on after its owner has ended.
    return probe || overdue || hasOwnSlot() ? Scope.run(this, work) : work.call();
  }

  @Override
  public Outcome succeed() {
    return end(Outcome.SUCCESS, null);
  }

  @Override
  public Outcome succeedWith(@Nullable Object result) {
    // A result can hide a failure, as unfinished work can. The client then logs a warning.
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
    // A probe that its own circuit has rejected from inside says nothing about the dependency, so
    // `endWith` ignores it. Otherwise the classifier describes the error for the report.
    return isRejectedInside(cause)
        ? endWith(cause)
        : end(
            Outcome.FAILURE, handle.classifier().describe(cause, FailureKind.of(cause), gate.view));
  }

  @Override
  public Outcome failUnlessLocal(Throwable error) {
    FailureKind kind = kindOf(error);
    // Some programs cancel a group of calls when one is rejected. If the rejection of a sibling has
    // cancelled this probe, that is no failure of the dependency.
    boolean bySibling =
        probe
            && kind == FailureKind.CANCELLED
            && gate.get(() -> gate.probes.onCancelled(this, Clock.read()));
    // `CALLER` is a mistake of the caller, trouble in its process, or a rejection by a circuit.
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
      // The probe's thread has thrown a rejection, and now leaves the probe's `try` block. So an
      // inner call was rejected. From now on, all calls pass while a probe runs.
      gate.probes.widen();
    }
    cancelled = true;
    // A cancelled call is ignored, unless it has run for the program's drop limit. `dropped` then
    // makes it a timeout.
    Cause failure = handle.classifier().dropped(duration(Clock.read()));
    return end(failure == null ? Outcome.IGNORED : Outcome.FAILURE, failure);
  }

  @Override
  public void forget() {
    // An adapter gives up the ticket, and later tells the call's end as a past call. A probe must
    // still end, so that another call can probe.
    if (probe) {
      cancelled = true;
      ignore();
    } else if (becomeEnded() != ENDED) {
      gate.running.remove(this);
      gate.load.end(this, Outcome.IGNORED, null);
    }
  }

  @Override
  public void detach() {
    // As in `forget`, but the call keeps its slot until the adapter tells its end as a past call.
    // Inner calls on this thread can still find it.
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
    // The classifier applies the program's rules to the result. `load` is true for an adaptive
    // circuit.
    Cause failure = handle.classifier().failureOf(result, kind, gate.report.load());
    end(failure == null ? Outcome.SUCCESS : Outcome.FAILURE, failure);
  }

  /**
   * Logs a warning if the result can hide a failure that the client does not see, as unfinished
   * work or an HTTP response can.
   */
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
      // The probe has failed because its own inner call was rejected. From now on, all calls pass
      // while a probe runs.
      if (isRejectedInside(error)) {
        gate.probes.widen();
      }
      return ignore();
    } else if (classifier.ignores(error)) {
      return ignore();
    }
    // The program can declare that an error counts as a success.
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

  /** Tells the outcome to the program's hook {@code onCall}, unless the outcome is null. */
  public void tell(@Nullable Outcome outcome) {
    if (outcome != null && gate.context.settings.onCall != null) {
      gate.tell(outcome, duration(Clock.read()));
    }
  }

  /**
   * Ends the call and counts it, without running code of the program. Returns the outcome as it has
   * counted, or null if the call had already ended.
   */
  public @Nullable Outcome count(Outcome outcome, @Nullable Cause failure) {
    int was = becomeEnded();
    if (was == ENDED) {
      return null;
    }
    gate.running.remove(this);
    gate.load.end(this, outcome, failure);
    Stalls stalls = gate.context.stalls;
    // A plain success is counted on the lane, if that is open. All other ends take the gate's lock.
    Lane.Open lane = gate.lane.open;
    // A low random number chooses the call to be reported at once. If the node wants no success at
    // once, the constant 1 avoids drawing a number.
    double draw =
        lane != null && lane.share() == 0 && outcome == Outcome.SUCCESS
            ? 1
            : ThreadLocalRandom.current().nextDouble();
    // `takes` says that the call has the lane's origin, and is not chosen for a report at once.
    // `resumedAt` is the end of the last stall of 3 s or more, and an earlier call takes the lock.
    if (outcome == Outcome.SUCCESS
        && was == RUNNING
        && !probe
        && lane != null
        && lane.takes(origin, draw)
        && began >= stalls.resumedAt
        // The last tick of the client's timer often shows that the call was fast. That avoids
        // reading the clock.
        && (slow == 0 || duration(stalls.tickedAt + Stalls.LATE) < slow || !isSlow(stalls.now()))) {
      // Estimate the time of the success without reading the clock. All threads share
      // `succeededAt`, so write it only if it advances by more than a millisecond.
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
    // The report has the call's duration only for an adaptive circuit, whose node asks for the
    // `load`.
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
