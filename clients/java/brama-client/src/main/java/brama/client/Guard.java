package brama.client;

import static brama.client.Clock.NEVER;
import static java.util.Objects.requireNonNull;

import brama.client.Decide.Caller;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;

/** A handle of a circuit: runs the program's calls through its gate. */
final class Guard implements Circuit {
  private final Gate gate;
  private final Context context;
  private final Classifier classifier;
  private final long timeout;

  Guard(Gate gate, Classifier classifier, @Nullable Duration timeout) {
    this.gate = gate;
    this.context = gate.context;
    this.classifier = classifier;
    this.timeout = timeout == null ? NEVER : Checks.nanos(timeout);
  }

  @Override
  public CircuitName name() {
    return gate.name;
  }

  @Override
  public Circuit withTimeout(Duration limit) {
    return new Guard(gate, classifier, Checks.positive("timeout", limit));
  }

  @Override
  public <T extends @Nullable Object, E extends Throwable> T call(Work<T, E> work) throws E {
    requireNonNull(work);
    var ticket = (Ticket) acquire();
    Deadline deadline = timeout == NEVER ? null : new Deadline(ticket, classifier, timeout);
    T result;
    try {
      result = ticket.inside(work);
    } catch (Throwable error) {
      if (deadline != null && deadline.end()) {
        throw new CallTimeoutException(timeout, error);
      }
      ticket.endWith(error);
      throw error;
    }
    Results kind = Results.of(result);
    if (kind == Results.STAGE && result != null) {
      endLater(ticket, (CompletionStage<?>) result, deadline);
    } else if (deadline == null || !deadline.end()) {
      if (kind == Results.PENDING) {
        classifier.noteIfUnseen(result, kind);
        ticket.ignore();
      } else {
        classifier.endWithResult(ticket, result, kind);
      }
    }
    return result;
  }

  private void endLater(Ticket ticket, CompletionStage<?> stage, @Nullable Deadline deadline) {
    if (deadline != null) {
      deadline.leaveThread();
    }
    whenDone(
        stage,
        (value, error) -> {
          if (deadline == null || !deadline.end()) {
            end(ticket, value, error);
          }
        });
  }

  @Override
  public <T extends @Nullable Object> CompletableFuture<T> callAsync(
      Work<? extends CompletionStage<T>, ?> work) {
    requireNonNull(work);
    var result = new CompletableFuture<T>();
    var caller = newCaller(context.clock.now(), timeout);
    CompletableFuture<Admission> admitted = admitAsync(caller);
    if (!admitted.isDone()) {
      whenDone(result, (value, error) -> admitted.cancel(false));
    }
    whenDone(
        admitted,
        (admission, error) -> {
          if (admission instanceof Rejection rejection) {
            result.completeExceptionally(caller.exception(rejection));
          } else if (admission instanceof Ticket ticket) {
            start(ticket, work, result);
          }
        });
    return result;
  }

  private <T extends @Nullable Object> void start(
      Ticket ticket, Work<? extends CompletionStage<T>, ?> work, CompletableFuture<T> result) {
    if (timeout != NEVER) {
      Runnable cancel = context.threads.after(timeout, () -> expire(ticket, result));
      whenDone(
          result,
          (value, error) -> {
            if (error != null || !ticket.isRunning()) {
              cancel.run();
            }
          });
    }
    CompletionStage<T> stage;
    try {
      stage = requireNonNull(ticket.inside(work), "the work has returned no CompletionStage");
    } catch (Throwable error) {
      stage = CompletableFuture.failedFuture(error);
    }
    CompletionStage<T> running = stage;
    whenDone(
        stage,
        (value, error) -> {
          end(ticket, value, error);
          if (error == null) {
            result.complete(value);
          } else {
            result.completeExceptionally(FailureKind.unwrap(error));
          }
        });
    // The caller can end the result, by `cancel` or `orTimeout`.
    whenDone(
        result,
        (value, error) -> {
          if (error != null) {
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
        ticket.count(Outcome.FAILURE, classifier.timeout("timed out after ", timeout));
    if (outcome != null) {
      context.threads.callers.execute(
          () -> {
            ticket.tell(outcome);
            result.completeExceptionally(new CallTimeoutException(timeout, null));
          });
    }
  }

  private void end(Ticket ticket, @Nullable Object value, @Nullable Throwable error) {
    if (error == null) {
      classifier.endWithResult(ticket, value, Results.of(value));
    } else {
      ticket.endWith(error);
    }
  }

  @SuppressWarnings("FutureReturnValueIgnored") // The actions throw nothing.
  static <T extends @Nullable Object> void whenDone(
      CompletionStage<T> stage, BiConsumer<T, @Nullable Throwable> action) {
    // Unlike `whenComplete`, this makes no CompletionException with a stack trace.
    stage.handle(
        (value, error) -> {
          action.accept(value, error);
          return true;
        });
  }

  @Override
  public Call acquire() {
    long now = context.clock.now();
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
      throw caller.exception(rejection);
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
    long now = context.clock.now();
    Ticket ticket = takeLane(now);
    return ticket != null ? ticket : await(newCaller(now, deadline));
  }

  private Caller newCaller(long now, long deadline) {
    return new Caller(classifier, now, deadline, timeout, outer());
  }

  private @Nullable Ticket outer() {
    return gate.report.load() ? Scope.outerCall(gate) : null;
  }

  private @Nullable Ticket takeLane(long now) {
    Lane.Open lane = gate.lane.open;
    if (lane == null || now >= lane.until()) {
      return null;
    }
    var ticket = new Ticket(gate, classifier, lane.origin(), now, lane.view().slow);
    gate.load.begin(ticket, timeout, outer());
    if (ticket.slow > 0) {
      gate.running.add(ticket);
    }
    return ticket;
  }

  private Admission await(Caller caller) {
    for (long now = caller.askedAt; ; now = context.clock.now()) {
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
    return admitAsync(newCaller(context.clock.now(), timeout));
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
      Runnable cancel = context.threads.after(caller.until - now, () -> woken.complete(true));
      whenDone(requireNonNull(caller.change), (changed, error) -> woken.complete(true));
      whenDone(
          woken,
          (value, error) -> {
            cancel.run();
            context.threads.callers.execute(() -> decideAsync(caller, context.clock.now(), result));
          });
    } else if (!result.complete(answer) && answer instanceof Call call) {
      call.forget();
    }
  }

  private @Nullable Admission decide(Caller caller, long now) {
    Admission answer = gate.<@Nullable Admission>get(now, () -> gate.decider.decide(caller, now));
    if (answer instanceof Rejection) {
      classifier.tell(Outcome.REJECTED, 0);
    }
    return answer;
  }

  @Override
  public Call pastCall(Duration duration) {
    long began = context.clock.now() - Checks.nanos(duration);
    var ticket = new Ticket(gate, classifier, gate.originAt(began), began, gate.view.slow);
    if (gate.report.load()) {
      ticket.isStray = !Scope.isInsideCall(gate);
      ticket.slotOwner = Scope.outerCall(gate);
      Scope.onPastCall(gate);
    }
    return gate.load.resume(ticket).took(duration);
  }

  @Override
  public Snapshot snapshot() {
    Lane.Open lane = gate.lane.open;
    // The adapter asks several times for each call, and a lane without an end needs no clock.
    if (lane != null
        && lane.snapshot() != null
        && (lane.until() == NEVER || context.clock.now() < lane.until())) {
      return lane.snapshot();
    }
    long now = context.clock.now();
    return gate.get(now, () -> gate.snapshot(now));
  }

  @Override
  public void countRejected() {
    gate.change(gate.decider::countOutsideRejection);
    classifier.tell(Outcome.REJECTED, 0);
  }

  @Override
  public void reportNow() {
    if (!context.isAlone()) {
      context.reporter.hurry(gate, false, true);
    }
  }

  @Override
  public void release() {
    context.gates.release(gate.name);
  }

  @Override
  public Subscription onChange(BiConsumer<Snapshot, Snapshot> listener) {
    gate.listeners.add(requireNonNull(listener));
    return () -> gate.listeners.remove(listener);
  }

  @Override
  public CompletableFuture<Snapshot> register() {
    return context.commands.register(gate);
  }

  @Override
  public CompletableFuture<Status> status() {
    return context.commands.status(gate);
  }

  @Override
  public CompletableFuture<Snapshot> open(@Nullable String reason, @Nullable Duration expiry) {
    Json time = expiry == null ? null : Json.of("ms", millis("expiry", expiry));
    return context.commands.change(gate, "open", Json.of("reason", reason, "expiry", time));
  }

  @Override
  public CompletableFuture<Snapshot> close(@Nullable String reason) {
    return context.commands.change(gate, "close", Json.of("reason", reason));
  }

  @Override
  public CompletableFuture<Snapshot> reset() {
    return context.commands.change(gate, "reset", Json.of());
  }

  @Override
  public CompletableFuture<Snapshot> setMode(
      Mode mode, @Nullable String reason, @Nullable Duration duration) {
    Long time = duration == null ? null : millis("duration", duration);
    return context.commands.change(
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
