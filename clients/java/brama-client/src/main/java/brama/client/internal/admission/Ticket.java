package brama.client.internal.admission;

import brama.client.Call;
import brama.client.Circuit;
import brama.client.Failure;
import brama.client.Outcome;
import brama.client.RejectedException;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.admission.items.Sampler;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.base.Alarms.Alarm;
import brama.client.internal.base.Checks;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Stalls;
import brama.client.internal.base.Throwables;
import brama.client.internal.outcome.Cause;
import brama.client.internal.outcome.Classifier;
import brama.client.internal.outcome.FailureKind;
import brama.client.internal.outcome.Responses;
import brama.client.internal.outcome.Results;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/**
 * An admitted call, which the application ends through the methods of {@link Call}. These classify
 * the result or error, and {@link #count} records it. Only the first end of a call counts. {@link
 * Scope} explains detached and past calls. See "Decide" in docs/internals/protocol.md.
 */
public final class Ticket extends CallState implements Call {

  private final Gate gate;

  private final Handle handle;

  /** Whether {@link Gate#marksCall} has already chosen this call. */
  public boolean marked;

  /** Counts the call as slow while it still runs, since a dependency that hangs ends no call. */
  private @Nullable Alarm slowAlarm;

  public Ticket(Gate gate, Handle handle, Origin origin, long began, long slow) {
    super(origin, began, slow);
    this.gate = gate;
    this.handle = handle;
  }

  /** Returns a call that began at that time, for an adapter that tells only its end. */
  public static Ticket past(Gate gate, Handle handle, long began) {
    var ticket = new Ticket(gate, handle, gate.originAt(began), began, gate.view.slow);
    if (gate.report.load()) {
      ticket.slotOwner = Scope.outerCall(gate);
      ticket.isStray = ticket.slotOwner == null;
      Scope.onPastCall(gate);
      ticket.cohort = gate.load.attach(began);
    }
    return ticket;
  }

  /** Returns the ticket of a call that has begun without one, and has taken that slot. */
  public static Ticket late(Gate gate, Handle handle, Origin origin, long began, Cohort slot) {
    var ticket = new Ticket(gate, handle, origin, began, 0);
    ticket.cohort = slot;
    return ticket;
  }

  /** Counts the call as running. {@code outer} is the call of this circuit around it, if any. */
  public void start(long timeout, @Nullable CallState outer) {
    gate.load.onBegin(timeout);
    slotOwner = outer != null && outer.sharesSlot() ? outer : null;
    cohort = slotOwner == null ? gate.load.takeSlot() : null;
    if (outer != null && !gate.nests) {
      gate.nests = true;
    }
    if (slow > 0) {
      slowAlarm = gate.context.alarms.set(began + slow, this::checkIfSlow);
    }
  }

  private void checkIfSlow() {
    long now = gate.context.stalls.now();
    if (isSlow(now)) {
      gate.change(() -> gate.recorder.onSlow(this, now));
    } else if (isRunning() && !hasItems()) {
      // A process pause or the reader of a body has used a part of the time.
      slowAlarm = gate.context.alarms.set(now + Stalls.TICK, this::checkIfSlow);
    }
  }

  /** Frees what a call holds until its answer: its slot and its alarm. */
  private void release() {
    Cohort slot = cohort;
    if (slot != null) {
      cohort = null;
      gate.load.free(slot);
    }
    if (slowAlarm != null) {
      slowAlarm.cancel();
    }
  }

  @Override
  GateState gate() {
    return gate;
  }

  /** A success of another call meanwhile shows that a pool's timeout is this process's trouble. */
  private FailureKind kindOf(Throwable error) {
    FailureKind kind = FailureKind.of(error, gate.succeededAt > began);
    return kind == FailureKind.DEPENDENCY && Responses.hasRejectionByProxy(error)
        ? FailureKind.CALLER
        : kind;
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
    // A call that only borrows a slot gets no scope, or it could lend the slot on after its owner.
    boolean needsScope = probe || overdue || (cohort != null && (marked || gate.marksCall()));
    return needsScope ? Scope.run(this, work) : work.call();
  }

  @Override
  public void item() {
    item(Clock.NEVER);
  }

  /** Notes an item. {@code limit} is the timeout that the client has enforced for it. */
  public void item(long limit) {
    long now = gate.context.stalls.now();
    Streams.Progress known = stream;
    if (known != null) {
      known.lastAt = now;
    }
    if (isRunning()
        && (known == null || (known.awaitsFlow && now - known.firstAt >= Streams.MIN_FLOW))) {
      gate.change(() -> countItem(limit, now));
    }
  }

  /** Needs the gate's lock, so that an end on another thread sees all of this or nothing. */
  private void countItem(long limit, long now) {
    int was = becomeStream();
    Streams.Progress known = stream;
    if (was != ENDED && known != null) {
      gate.recorder.onLaterItem(this, known, now);
    } else if (was != ENDED) {
      release();
      gate.load.onFirstItem(duration(now), limit);
      gate.succeededAt = now;
      gate.recorder.onFirstItem(this, was == SLOW, now);
    }
  }

  /** Stops the call's clock while it waits for its reader, who must not make it look slow. */
  public void stopClock() {
    stated = duration(Clock.read());
  }

  public void resumeClock() {
    if (stated >= 0 && isRunning()) {
      readerMicros = (int) ((Clock.read() - began - stated) / 1000);
      stated = -1;
    }
  }

  /** Ends a stream whose next item has not arrived within {@code limit}. */
  public void timeOut(long limit) {
    end(Outcome.FAILURE, Cause.timeout("the stream was silent for ", limit));
  }

  /** Counts a success that the lane has refused. Drawing again would make samples too rare. */
  public void countSuccess(double draw) {
    count(Outcome.SUCCESS, null, draw);
  }

  /** Counts a passed timeout as {@link #count} does, so the client's timer may call this. */
  public @Nullable Outcome countTimeout(long limit) {
    return count(Outcome.FAILURE, Cause.timeout("timed out after ", limit), Sampler.draw());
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
    return failAsStated(handle.classifier().describe(failure, result));
  }

  @Override
  public Outcome fail(Throwable error) {
    Throwable cause = Throwables.unwrap(error);
    // A rejection by its own circuit says nothing about the dependency, so `endWith` ignores it.
    return isRejectedInside(cause)
        ? endWith(cause)
        : failAsStated(handle.classifier().describe(cause, FailureKind.of(cause), gate.view));
  }

  private Outcome failAsStated(Cause failure) {
    return end(Outcome.FAILURE, failure.stated(gate.isAdaptive()));
  }

  @Override
  public Outcome failUnlessLocal(Throwable error) {
    FailureKind kind = kindOf(error);
    // A probe that the rejection of a sibling has cancelled is no failure of the dependency.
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
      // The thread has thrown a rejection inside the probe's `try` block: that of an inner call.
      gate.probes.widen();
    }
    cancelled = true;
    abandoned = !handle.classifier().hasDropLimit();
    Cause failure = hasItems() ? null : handle.classifier().dropped(duration(Clock.read()));
    return end(failure == null ? Outcome.IGNORED : Outcome.FAILURE, failure);
  }

  @Override
  public void forget() {
    // A probe must still end, so that another call can probe. A stream has counted in part already.
    if (probe || hasItems()) {
      cancelled = true;
      ignore();
    } else if (isRunning() && becomeEnded() != ENDED) {
      release();
    }
  }

  @Override
  public void detach() {
    // The call keeps its slot until the adapter tells its end as a past call.
    if (gate.report.load() && isRunning()) {
      Scope.onDetach(this);
      if (cohort != null) {
        cohort.detached().incrementAndGet();
      }
      cohort = null;
    }
    forget();
  }

  @Override
  public Outcome endWithResult(@Nullable Object result) {
    return endWithResult(result, Results.of(result));
  }

  /** Ends the call as its result says. The program's own rule for results comes first. */
  public Outcome endWithResult(@Nullable Object result, Results kind) {
    if (result == null) {
      return succeed();
    }
    noteIfUnseen(result, kind);
    Classifier classifier = handle.classifier();
    Cause failure = null;
    if (classifier.judgesResults()) {
      Cause judged = classifier.failureOf(result);
      failure = judged == null ? null : judged.stated(gate.isAdaptive());
    } else if (kind == Results.QUERY) {
      return isRunning() && gate.get(() -> gate.probes.onQueryNotRun(this)) ? succeed() : ignore();
    } else if (kind.isResponse()) {
      int status = Responses.statusOf(result);
      if (status == 503 && Responses.isRejectionByProxy(result)) {
        return ignore();
      }
      failure = classifier.failureOf(result, status, gate.report.load(), gate.view);
      clientError = (short) (failure == null && status / 100 == 4 ? status : 0);
    }
    return end(failure == null ? Outcome.SUCCESS : Outcome.FAILURE, failure);
  }

  /** Warns if the result can hide a failure, as unfinished work can. */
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
    Outcome counted = count(outcome, failure, Sampler.draw());
    tell(counted);
    return counted == null ? Outcome.IGNORED : counted;
  }

  /** Tells the outcome to OpenTelemetry and the hook {@code onCall}, unless it is null. */
  public void tell(@Nullable Outcome outcome) {
    if (outcome != null && (gate.context.settings.onCall != null || span != null)) {
      gate.tell(outcome, duration(Clock.read()), span, null);
    }
  }

  /**
   * Ends the call without running code of the program. Returns how it has counted, or null if it
   * had already ended.
   */
  private @Nullable Outcome count(Outcome outcome, @Nullable Cause failure, double draw) {
    int was = becomeEnded();
    if (was == ENDED) {
      return null;
    } else if (was != STREAMING) {
      release();
    }
    if (outcome == Outcome.SUCCESS
        && was == RUNNING
        && fitsLane()
        && gate.succeedOnLane(origin, began, stated, draw)) {
      return outcome;
    }
    long now = gate.context.stalls.now();
    if (outcome == Outcome.SUCCESS) {
      gate.succeededAt = now;
    }
    // The duration of a stream says nothing about how long the dependency takes to answer.
    boolean timed = gate.report.load() && was != STREAMING;
    if (timed && outcome == Outcome.SUCCESS && clientError == 0) {
      gate.load.onSuccess(duration(now));
    } else if (timed && failure != null && failure.isTimeout()) {
      gate.load.onTimeout(duration(now));
    }
    Cause reported =
        failure == null ? null : failure.reported(timed ? Duration.ofNanos(duration(now)) : null);
    try {
      return gate.get(
          now, () -> gate.recorder.end(this, was == SLOW, outcome, reported, draw, now));
    } finally {
      if (probe) {
        gate.refresh(); // Its siblings can be waiting.
      }
    }
  }

  /** Returns whether a success is an ordinary one, which can be counted without the lock. */
  private boolean fitsLane() {
    Stalls stalls = gate.context.stalls;
    return !probe
        && clientError == 0
        && readerMicros == 0
        // The timer's last tick usually shows that the call was fast, without reading the clock.
        && (slow == 0 || duration(stalls.tickedAt + Stalls.LATE) < slow || !isSlow(stalls.now()));
  }
}
