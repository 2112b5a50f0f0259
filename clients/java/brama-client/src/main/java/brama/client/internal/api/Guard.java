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
import brama.client.internal.admission.Decide;
import brama.client.internal.admission.Gate;
import brama.client.internal.admission.Lane;
import brama.client.internal.admission.Scope;
import brama.client.internal.admission.Ticket;
import brama.client.internal.admission.context.Handle;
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
  private final Commands commands;
  private final Gate gate;
  private final ClientRuntime runtime;
  private final Handle handle;
  private final long timeout;
  private final long streamTimeout;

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
    var ticket = (Ticket) acquire();
    Deadline deadline = deadlineOf(ticket);
    T result = run(ticket, work, deadline);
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
    return timeout == NEVER
        ? null
        : new Deadline(ticket, handle.classifier(), runtime.threads, timeout);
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
    var ticket = (Ticket) acquire();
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
    var caller = newCaller(runtime.stalls.now(), timeout);
    CompletableFuture<Admission> admitted = admitAsync(caller);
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
    Runnable stopTimer =
        timeout == NEVER ? () -> {} : runtime.threads.after(timeout, () -> expire(ticket, result));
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
          stopTimer.run();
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
            stopTimer.run();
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

  private void expire(Ticket ticket, CompletableFuture<?> result) {
    Outcome outcome =
        ticket.count(Outcome.FAILURE, handle.classifier().timeout("timed out after ", timeout));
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
    long now = runtime.stalls.now();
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
  private @Nullable Ticket takeLane(long now) {
    Lane.Open lane = gate.lane.open;
    if (lane == null || now >= lane.until()) {
      return null;
    }
    var ticket = new Ticket(gate, handle, lane.origin(), now, lane.view().slow);
    ticket.span = currentSpan();
    gate.load.begin(ticket, timeout, outer());
    if (ticket.slow > 0) {
      gate.running.add(ticket);
    }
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
    return admitAsync(newCaller(runtime.stalls.now(), timeout));
  }

  private CompletableFuture<Admission> admitAsync(Caller caller) {
    Ticket ticket = takeLane(caller.askedAt);
    if (ticket != null) {
      return CompletableFuture.completedFuture(ticket);
    }
    var result = new CompletableFuture<Admission>();
    decideAsync(caller, caller.askedAt, result);
    return result;
  }

  private void decideAsync(Caller caller, long now, CompletableFuture<Admission> result) {
    if (result.isDone()) {
      return;
    }
    Admission answer = decide(caller, now);
    if (answer == null) {
      var woken = new CompletableFuture<Boolean>();
      Runnable cancel = runtime.threads.after(caller.until - now, () -> woken.complete(true));
      whenDone(requireNonNull(caller.change), (changed, error) -> woken.complete(true));
      whenDone(
          woken,
          (value, error) -> {
            cancel.run();
            runtime.threads.callers.execute(
                () -> decideAsync(caller, runtime.stalls.now(), result));
          });
    } else if (!result.complete(answer) && answer instanceof Call call) {
      call.forget();
    }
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
    long began = runtime.stalls.now() - Checks.nanos(duration);
    var ticket = new Ticket(gate, handle, gate.originAt(began), began, gate.view.slow);
    if (gate.report.load()) {
      ticket.isStray = !Scope.isInsideCall(gate);
      ticket.slotOwner = Scope.outerCall(gate);
      Scope.onPastCall(gate);
    }
    ticket.span = currentSpan();
    gate.load.resume(ticket);
    return ticket.took(duration);
  }

  @Override
  public Snapshot snapshot() {
    Snapshot healthy = laneSnapshot();
    if (healthy != null) {
      return healthy;
    }
    long now = runtime.stalls.now();
    return gate.get(now, () -> gate.snapshot(now));
  }

  /** Returns null unless the circuit is healthy, and its last call has not failed. */
  @Nullable Snapshot laneSnapshot() {
    Lane.Open lane = currentLane();
    return lane == null ? null : lane.snapshot();
  }

  private Lane.@Nullable Open currentLane() {
    Lane.Open lane = gate.lane.open;
    // The adapter asks several times for each call, and a lane without an end needs no clock.
    return lane != null && (lane.until() == NEVER || runtime.stalls.now() < lane.until())
        ? lane
        : null;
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

  Pauses pauses() {
    return new Pauses(this, gate, runtime);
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
