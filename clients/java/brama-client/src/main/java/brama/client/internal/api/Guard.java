package brama.client.internal.api;

import static brama.client.internal.api.Stages.whenDone;
import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static java.util.Objects.requireNonNull;
import static java.util.Objects.requireNonNullElse;

import brama.client.Admission;
import brama.client.Call;
import brama.client.Circuit;
import brama.client.CircuitName;
import brama.client.Mode;
import brama.client.Outcome;
import brama.client.RejectedException;
import brama.client.Rejection;
import brama.client.Snapshot;
import brama.client.State;
import brama.client.Status;
import brama.client.Subscription;
import brama.client.internal.admission.CallState;
import brama.client.internal.admission.Caller;
import brama.client.internal.admission.Cohort;
import brama.client.internal.admission.Decide;
import brama.client.internal.admission.Gate;
import brama.client.internal.admission.Lane;
import brama.client.internal.admission.Readiness.Stage;
import brama.client.internal.admission.Scope;
import brama.client.internal.admission.Ticket;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.admission.items.Sampler;
import brama.client.internal.base.Alarms.Alarm;
import brama.client.internal.base.Checks;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.Signal;
import brama.client.internal.base.Throwables;
import brama.client.internal.outcome.FailureKind;
import brama.client.internal.outcome.Responses;
import brama.client.internal.outcome.Results;
import brama.client.internal.session.ClientRuntime;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * Implements {@code Circuit}: asks the circuit's gate for admission, runs the application's work,
 * and records the outcome.
 */
public final class Guard implements Circuit {
  /** The state of a circuit and its readiness at one moment. */
  public record Reading(Snapshot snapshot, Stage stage) {}

  private final Commands commands;
  private final Gate gate;
  private final ClientRuntime runtime;
  private final Handle handle;
  private final long timeout;
  private final long streamTimeout;

  /** Whether a timeout, a hook or a rule for results needs a ticket for each call. */
  private final boolean needsTickets;

  Guard(
      ClientRuntime runtime,
      Commands commands,
      Gate gate,
      Handle handle,
      long timeout,
      long streamTimeout) {
    this.commands = commands;
    this.gate = gate;
    this.runtime = runtime;
    this.handle = handle;
    this.timeout = timeout;
    this.streamTimeout = streamTimeout;
    needsTickets =
        timeout != NEVER
            || runtime.settings.onCall != null
            || runtime.settings.telemetry != null
            || handle.classifier().judgesResults();
  }

  @Override
  public CircuitName name() {
    return gate.name;
  }

  @Override
  public Circuit withTimeout(Duration limit) {
    return with(Checks.nanos(Checks.positive("timeout", limit)), streamTimeout);
  }

  @Override
  public Circuit withStreamTimeout(Duration limit) {
    return with(timeout, Checks.nanos(Checks.positive("streamTimeout", limit)));
  }

  private Guard with(long callLimit, long itemLimit) {
    return new Guard(runtime, commands, gate, handle, callLimit, itemLimit);
  }

  @Override
  public <T extends @Nullable Object, E extends Throwable> T call(Work<T, E> work) throws E {
    requireNonNull(work);
    long began = runtime.stalls.now();
    Lane.Open lane = laneAt(began);
    if (lane == null || needsTickets || lane.view().slow > 0 || outer() != null) {
      return callWith(acquire(began), work);
    } else if (gate.marksCall()) {
      Ticket ticket = acquire(began);
      ticket.marked = true;
      return callWith(ticket, work);
    }
    // Nothing but this method can end the call, so it needs no ticket while all goes well.
    Cohort slot = gate.load.takeSlot();
    T result;
    try {
      result = work.call();
    } catch (Throwable error) {
      Ticket.late(gate, handle, lane.origin(), began, slot).endWith(error);
      throw error;
    }
    if (Results.of(result) != Results.PLAIN) {
      return end(Ticket.late(gate, handle, lane.origin(), began, slot), result, null);
    }
    double draw = Sampler.draw();
    if (gate.succeedOnLane(lane.origin(), began, -1, draw)) {
      gate.load.free(slot);
    } else {
      Ticket.late(gate, handle, lane.origin(), began, slot).countSuccess(draw);
    }
    return result;
  }

  private <T extends @Nullable Object, E extends Throwable> T callWith(
      Ticket ticket, Work<T, E> work) throws E {
    Deadline deadline = deadlineOf(ticket);
    return end(ticket, run(ticket, work, deadline), deadline);
  }

  /** Ends a blocking call by its result, now or later. Returns the result for the caller. */
  private <T extends @Nullable Object> T end(Ticket ticket, T result, @Nullable Deadline deadline) {
    Results kind = Results.of(result);
    if (kind == Results.STAGE && result != null) {
      endLater(ticket, (CompletionStage<?>) result, deadline);
    } else if (deadline == null || !deadline.end()) {
      if (kind == Results.PENDING) {
        ticket.noteIfUnseen(result, kind);
        ticket.ignore();
      } else {
        return endOrFollowBody(ticket, result, kind);
      }
    }
    return result;
  }

  private @Nullable Deadline deadlineOf(Ticket ticket) {
    return timeout == NEVER ? null : new Deadline(ticket, runtime.gateContext.alarms, timeout);
  }

  /** Runs blocking work, and ends the call only if that throws. */
  private <T extends @Nullable Object, E extends Throwable> T run(
      Ticket ticket, Work<T, E> work, @Nullable Deadline deadline) throws E {
    try {
      return ticket.inside(work);
    } catch (Throwable error) {
      if (deadline != null && deadline.end()) {
        throw runtime.exceptions.timeout(timeout, error);
      }
      ticket.endWith(error);
      throw error;
    }
  }

  /** Returns the result for the caller. If it has an unread body, the call ends with that. */
  private <T extends @Nullable Object> T endOrFollowBody(Ticket ticket, T result, Results kind) {
    if (kind == Results.HTTP && Bodies.isUnread(result) && !handle.classifier().judgesResults()) {
      return Bodies.guard(result, new GuardedStream(ticket, runtime, streamTimeout));
    }
    ticket.endWithResult(result, kind);
    return result;
  }

  @Override
  public <R, T extends @Nullable Object, E extends Throwable> Stream<T> stream(
      Work<R, E> open, Function<? super R, Stream<T>> items) throws E {
    requireNonNull(open);
    requireNonNull(items);
    if (streamTimeout < timeout) {
      return with(streamTimeout, streamTimeout).stream(open, items);
    }
    Ticket ticket = acquire(runtime.stalls.now());
    Deadline deadline = deadlineOf(ticket);
    R source = run(ticket, open, deadline);
    if ((deadline == null || !deadline.end()) && Responses.statusOf(source) >= 400) {
      ticket.endWithResult(source);
    }
    return new GuardedStream(ticket, runtime, streamTimeout).open(source, items, timeout);
  }

  private void endLater(Ticket ticket, CompletionStage<?> stage, @Nullable Deadline deadline) {
    if (deadline != null) {
      deadline.leaveThread();
    }
    whenDone(
        stage,
        (value, error) -> {
          if (deadline == null || !deadline.end()) {
            var _ = error == null ? ticket.endWithResult(value) : ticket.endWith(error);
          }
        });
  }

  @Override
  public <T extends @Nullable Object> CompletableFuture<T> callAsync(
      Work<? extends CompletionStage<T>, ?> work) {
    requireNonNull(work);
    var result = new CompletableFuture<T>();
    long now = runtime.stalls.now();
    Ticket atOnce = takeLane(now);
    if (atOnce != null) {
      start(atOnce, work, result);
      return result;
    }
    var caller = newCaller(now, timeout);
    CompletableFuture<Admission> admitted = decideAsync(caller, now, new CompletableFuture<>());
    if (!admitted.isDone()) {
      whenDone(result, (value, error) -> admitted.cancel(false));
    }
    whenDone(
        admitted,
        (admission, error) -> {
          if (admission instanceof Rejection rejection) {
            result.completeExceptionally(exception(caller, rejection));
          } else if (admission instanceof Ticket ticket) {
            start(ticket, work, result);
          }
        });
    return result;
  }

  private <T extends @Nullable Object> void start(
      Ticket ticket, Work<? extends CompletionStage<T>, ?> work, CompletableFuture<T> result) {
    Alarm alarm =
        timeout == NEVER
            ? null
            : runtime.gateContext.alarms.set(ticket.began + timeout, () -> expire(ticket, result));
    CompletionStage<T> stage;
    try {
      stage =
          requireNonNull(
              ticket.inside(work), "the work returned null instead of a CompletionStage");
    } catch (Throwable error) {
      stage = CompletableFuture.failedFuture(error);
    }
    CompletionStage<T> running = stage;
    whenDone(
        stage,
        (value, error) -> {
          cancel(alarm);
          if (error == null) {
            result.complete(endOrFollowBody(ticket, value, Results.of(value)));
          } else {
            ticket.endWith(error);
            result.completeExceptionally(Throwables.unwrap(error));
          }
        });
    // The caller can end the result, by `cancel` or `orTimeout`.
    whenDone(
        result,
        (value, error) -> {
          if (error != null) {
            cancel(alarm);
            // Of the caller's errors, only a timeout is about the dependency.
            if (ticket.isRunning() && FailureKind.of(error) == FailureKind.TIMEOUT) {
              ticket.endWith(error);
            }
            ticket.cancel();
            if (running instanceof CompletableFuture<?> future) {
              future.toCompletableFuture().cancel(true);
            }
          }
        });
  }

  private static void cancel(@Nullable Alarm alarm) {
    if (alarm != null) {
      alarm.cancel();
    }
  }

  private void expire(Ticket ticket, CompletableFuture<?> result) {
    Outcome outcome = ticket.countTimeout(timeout);
    if (outcome != null) {
      runtime.threads.callers.execute(
          () -> {
            ticket.tell(outcome);
            result.completeExceptionally(runtime.exceptions.timeout(timeout, null));
          });
    }
  }

  @Override
  public Call acquire() {
    return acquire(runtime.stalls.now());
  }

  private Ticket acquire(long now) {
    Ticket ticket = takeLane(now);
    if (ticket != null) {
      return ticket;
    }
    var caller = newCaller(now, timeout);
    Admission admission = await(caller);
    if (admission instanceof Rejection rejection) {
      if (rejection.state() == State.HALF_OPEN) {
        gate.change(gate.probes::onThrown);
      }
      throw exception(caller, rejection);
    }
    ticket = (Ticket) admission;
    if (ticket.probe) {
      ticket.acquirer = Thread.currentThread();
    }
    return ticket;
  }

  @Override
  public Admission admit() {
    return admit(timeout);
  }

  @Override
  public Admission admitNow() {
    return admit(0);
  }

  private Admission admit(long deadline) {
    long now = runtime.stalls.now();
    Ticket ticket = takeLane(now);
    return ticket != null ? ticket : await(newCaller(now, deadline));
  }

  private Caller newCaller(long now, long deadline) {
    var caller = new Caller(handle, now, deadline, timeout, outer());
    caller.span = currentSpan();
    return caller;
  }

  private @Nullable Object currentSpan() {
    var telemetry = runtime.settings.telemetry;
    return telemetry == null ? null : telemetry.currentSpan();
  }

  private void tellRejection(Caller caller) {
    String cause =
        caller.span == null
            ? null
            : requireNonNullElse(caller.sheddingCause, Json.nameOf(caller.cause));
    gate.tell(Outcome.REJECTED, 0, caller.span, cause);
  }

  private @Nullable CallState outer() {
    return gate.report.load() ? Scope.outerCall(gate) : null;
  }

  private RejectedException exception(Caller caller, Rejection rejection) {
    return caller.cause.isState()
        ? new RejectedException(rejection)
        : runtime.exceptions.rejected(
            rejection, caller.cause.name(), caller.explanation, caller.sheddingCause);
  }

  /** The fast path: an open lane is the cached result of {@link Decide#decide}. */
  private Lane.@Nullable Open laneAt(long now) {
    Lane.Open lane = gate.lane.open;
    return lane != null && now < lane.until() ? lane : null;
  }

  /** Returns whether a call may begin that the client will see only as a {@link #pastCall}. */
  public boolean admitsUnseen() {
    return laneAt(runtime.stalls.now()) != null && !gate.report.load();
  }

  private @Nullable Ticket takeLane(long now) {
    Lane.Open lane = laneAt(now);
    if (lane == null) {
      return null;
    }
    var ticket = new Ticket(gate, handle, lane.origin(), now, lane.view().slow);
    ticket.span = currentSpan();
    ticket.start(timeout, outer());
    return ticket;
  }

  private Admission await(Caller caller) {
    for (long now = caller.askedAt; ; now = runtime.stalls.now()) {
      Admission answer = decide(caller, now);
      if (answer != null) {
        return answer;
      }
      var woken = new Signal();
      whenDone(requireNonNull(caller.change), (changed, error) -> woken.raise());
      if (!woken.await(caller.until)) {
        caller.deadline = 0;
        caller.interrupted = true;
      }
    }
  }

  @Override
  public CompletableFuture<Admission> admitAsync() {
    long now = runtime.stalls.now();
    Ticket ticket = takeLane(now);
    return ticket != null
        ? CompletableFuture.completedFuture(ticket)
        : decideAsync(newCaller(now, timeout), now, new CompletableFuture<>());
  }

  /** Asks until the call is admitted or rejected, and returns {@code result} at once. */
  private CompletableFuture<Admission> decideAsync(
      Caller caller, long now, CompletableFuture<Admission> result) {
    if (result.isDone()) {
      return result;
    }
    Admission answer = decide(caller, now);
    if (answer == null) {
      Runnable again =
          () -> {
            var _ = decideAsync(caller, runtime.stalls.now(), result);
          };
      Stages.afterWait(
          runtime.threads, requireNonNull(caller.change).copy(), caller.until - now, again);
    } else if (!result.complete(answer) && answer instanceof Call call) {
      call.forget();
    }
    return result;
  }

  private @Nullable Admission decide(Caller caller, long now) {
    Admission answer = gate.<@Nullable Admission>get(now, () -> Decide.decide(gate, caller, now));
    if (answer instanceof Rejection) {
      tellRejection(caller);
    }
    return answer;
  }

  @Override
  public Call pastCall(Duration duration) {
    var ticket = Ticket.past(gate, handle, runtime.stalls.now() - Checks.nanos(duration));
    ticket.span = currentSpan();
    return ticket.took(duration);
  }

  @Override
  public Snapshot snapshot() {
    return read().snapshot();
  }

  /**
   * Lets an adapter show pauses, which a snapshot lacks: even a closed circuit can reject calls.
   */
  public Reading read() {
    Lane.Open lane = currentLane();
    if (lane != null && lane.snapshot() != null) {
      return new Reading(lane.snapshot(), Stage.READY);
    }
    long now = runtime.stalls.now();
    return gate.get(now, () -> new Reading(gate.snapshot(now), gate.readiness.stage(now)));
  }

  private Lane.@Nullable Open currentLane() {
    Lane.Open lane = gate.lane.open;
    // The adapter asks several times for each call, and a lane without an end needs no clock.
    return lane == null || lane.until() == NEVER ? lane : laneAt(runtime.stalls.now());
  }

  @Override
  public Duration readyIn() {
    if (currentLane() != null) {
      return Duration.ZERO;
    }
    long now = runtime.stalls.now();
    long pause = gate.get(now, () -> gate.readiness.readyIn(now));
    return Duration.ofMillis((pause + MILLI - 1) / MILLI);
  }

  @Override
  public boolean waitReady(Duration limit) throws InterruptedException {
    long nanos = Checks.nanos(limit);
    return currentLane() != null || new ReadyWait(gate, runtime, handle, nanos).await();
  }

  @Override
  public CompletableFuture<Boolean> waitReadyAsync(Duration limit) {
    long nanos = Checks.nanos(limit);
    return currentLane() != null
        ? CompletableFuture.completedFuture(true)
        : new ReadyWait(gate, runtime, handle, nanos).start();
  }

  /** Runs {@code listener} on the thread of the listeners after each change of the stage. */
  public Subscription onStageChange(Runnable listener) {
    gate.readiness.listeners.add(listener);
    gate.refresh();
    return () -> gate.readiness.listeners.remove(listener);
  }

  /** Runs {@code listener} on the thread of the listeners after so many nanoseconds. */
  public void after(long delay, Runnable listener) {
    runtime.threads.after(delay, () -> runtime.log.tell("a listener of " + gate.name, listener));
  }

  @Override
  public void countRejected() {
    Caller caller = newCaller(Clock.read(), 0);
    gate.change(() -> Decide.countOutsideRejection(gate, caller));
    tellRejection(caller);
  }

  @Override
  public void reportNow() {
    if (!runtime.status.isAlone()) {
      runtime.reporter.flushEarly(gate, false, true);
    }
  }

  @Override
  public void release() {
    runtime.gates.release(gate.name);
  }

  @Override
  public Subscription onChange(BiConsumer<Snapshot, Snapshot> listener) {
    gate.listeners.add(requireNonNull(listener));
    return () -> gate.listeners.remove(listener);
  }

  @Override
  public CompletableFuture<Snapshot> register() {
    return commands.register(gate);
  }

  @Override
  public CompletableFuture<Status> status() {
    return commands.status(gate);
  }

  @Override
  public CompletableFuture<Snapshot> open(@Nullable String reason, @Nullable Duration expiry) {
    Json time = expiry == null ? null : Json.of("ms", millis("expiry", expiry));
    return commands.change(gate, "open", Json.of("reason", reason, "expiry", time));
  }

  @Override
  public CompletableFuture<Snapshot> close(@Nullable String reason) {
    return commands.change(gate, "close", Json.of("reason", reason));
  }

  @Override
  public CompletableFuture<Snapshot> reset() {
    return commands.change(gate, "reset", Json.of());
  }

  @Override
  public CompletableFuture<Snapshot> setMode(
      Mode mode, @Nullable String reason, @Nullable Duration duration) {
    Long time = duration == null ? null : millis("duration", duration);
    return commands.change(
        gate, "mode", Json.of("mode", Json.nameOf(mode), "reason", reason, "duration_ms", time));
  }

  private static long millis(String option, Duration time) {
    return Checks.millis(option, Checks.positive(option, time));
  }

  @Override
  public String toString() {
    return "Circuit[" + gate.name + "]";
  }
}
