package brama.client;

import static java.util.Objects.requireNonNullElse;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Duration;
import java.util.Iterator;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;
import org.jspecify.annotations.Nullable;

/**
 * Guards the calls of one dependency. Handles of a client with equal name and scope share a state.
 *
 * <p>A closed or open circuit decides from memory. A call waits only for the first state, for the
 * report of failures that can open the circuit, or for the permit of a probe. No wait is longer
 * than the client's {@code acquireTimeout}.
 *
 * <p>The methods that return a future never block, and a thread of the client can complete it.
 * Requests to the cluster run in the order of their calls. They fail with {@link ClusterException},
 * at the latest after the client's timeout. Afterwards {@link #snapshot()} shows their effect.
 */
public interface Circuit {
  /** Code that returns a value, and can throw {@code E}. */
  @FunctionalInterface
  interface Work<T extends @Nullable Object, E extends Throwable> {
    T call() throws E;
  }

  /** Code that can throw {@code E}. */
  @FunctionalInterface
  interface Action<E extends Throwable> {
    void run() throws E;
  }

  /** Returns the name and the scope. */
  CircuitName name();

  /**
   * Runs {@code work} on this thread if the circuit admits it, and counts its outcome. A {@link
   * CompletionStage} as the result counts when it completes, and a response of the JDK's {@code
   * HttpClient} with a streamed body counts when that body ends.
   *
   * @throws RejectedException if the call was not made
   * @throws CallTimeoutException if the work has failed after its timeout has interrupted it
   */
  <T extends @Nullable Object, E extends Throwable> T call(Work<T, E> work) throws E;

  /** Is {@link #call} for work without a result. */
  default <E extends Throwable> void run(Action<E> action) throws E {
    call(
        () -> {
          action.run();
          return true;
        });
  }

  /**
   * Is {@link #call} for work that ends later. It never blocks, and all errors are in the future.
   * After a wait, a thread of the client starts the work. The timeout, or a cancellation of the
   * future, cancels the work's own future.
   */
  <T extends @Nullable Object> CompletableFuture<T> callAsync(
      Work<? extends CompletionStage<T>, ?> work);

  /**
   * Opens a stream if the circuit admits it, and waits for its first item. So a program can fail
   * over after any exception of this method. The call ends with the returned stream. Closing that
   * also closes the result of {@code open}, if it is {@link AutoCloseable}.
   *
   * @param items gets the items from the result of {@code open}, such as an SDK's response
   * @throws RejectedException if the call was not made
   * @throws CallTimeoutException if the first item is late. For a later item, the stream throws it
   */
  default <R, T extends @Nullable Object, E extends Throwable> Stream<T> stream(
      Work<R, E> open, Function<? super R, Stream<T>> items) throws E {
    return items.apply(call(open));
  }

  /** Is {@link #stream(Work, Function)} for work that returns the stream itself. */
  default <T extends @Nullable Object, E extends Throwable> Stream<T> stream(
      Work<Stream<T>, E> open) throws E {
    return stream(open, items -> items);
  }

  /** Is {@link #stream(Work, Function)} for an iterator, such as a server stream of gRPC. */
  default <T extends @Nullable Object, E extends Throwable> Stream<T> iterate(
      Work<? extends Iterator<T>, E> open) throws E {
    return stream(
        open,
        items ->
            StreamSupport.stream(
                Spliterators.spliteratorUnknownSize(items, Spliterator.ORDERED), false));
  }

  /** Returns a handle of this circuit whose calls have another {@link CircuitBuilder#timeout}. */
  Circuit withTimeout(Duration timeout);

  /** Returns a handle of this circuit with another {@link CircuitBuilder#streamTimeout}. */
  default Circuit withStreamTimeout(Duration timeout) {
    return this;
  }

  /**
   * Asks for a call that the program ends itself. It can wait.
   *
   * @throws RejectedException if the call must not be made
   */
  default Call acquire() {
    Admission admission = admit();
    if (admission instanceof Rejection rejection) {
      throw new RejectedException(rejection);
    }
    return (Call) admission;
  }

  /** Is {@link #acquire()} without the exception. An interrupt ends the wait, and stays set. */
  Admission admit();

  /**
   * Is {@link #admit()} for event loops: it never waits. Before the first state, the process
   * decides alone. A half-open circuit rejects the call and asks for a permit, which the next call
   * within a second gets. So prefer {@link #admitAsync()} if calls can be rare.
   */
  Admission admitNow();

  /**
   * Is {@link #admit()} without blocking. The future is already complete unless the call must wait.
   * It never fails. Cancelling it gives the call up.
   */
  CompletableFuture<Admission> admitAsync();

  /**
   * Returns a call that began {@code duration} ago, for libraries that keep no {@link Call}. End it
   * at once. It has no permit, and counts only in the totals if the state has changed since then.
   */
  Call pastCall(Duration duration);

  /** Counts a call that a breaker of the program has rejected in the place of this circuit. */
  void countRejected();

  /** Begins a report of the outcomes so far, in the background. Never blocks. */
  void reportNow();

  /**
   * Says that the program is done with this circuit. The client then forgets it as soon as no
   * handle, call or listener is left, and not only after 1,000 newer names. Handles keep working,
   * and the cluster keeps the circuit.
   */
  default void release() {}

  /** Returns what this process knows now. Never blocks. */
  Snapshot snapshot();

  /**
   * Returns the time until this process should try its next call, in whole milliseconds. Zero means
   * now. A pause without an end gives 5 s, so a program can always sleep for the result and ask
   * again. It never blocks, is no call, and makes no request. The next call can still be rejected.
   *
   * <p>The pause lasts while the process knows that it would reject all calls. In a stop or a
   * half-open circuit, it begins with a rejection and lasts 0.5 to 5 s. A limit, a ramp and a hold
   * are no pause. The default is for a program's own implementation, and knows only the snapshot.
   */
  default Duration readyIn() {
    Snapshot now = snapshot();
    if (now.state() != State.OPEN) {
      return Duration.ZERO;
    }
    return requireNonNullElse(now.retryAfter(), Duration.ofSeconds(5));
  }

  /**
   * Blocks until {@link #readyIn()} is zero, but at most for {@code timeout}. A timer or a new
   * state ends the pause, without a call.
   *
   * @return whether the circuit is ready; false if the time has passed or the client is closed
   * @throws InterruptedException if the thread is interrupted while the circuit is not ready
   */
  default boolean waitReady(Duration timeout) throws InterruptedException {
    NANOSECONDS.sleep(Math.min(NANOSECONDS.convert(readyIn()), NANOSECONDS.convert(timeout)));
    return readyIn().isZero();
  }

  /**
   * Is {@link #waitReady} without blocking. The future is already complete if the circuit is ready.
   * It never fails. Cancelling it ends the wait.
   */
  default CompletableFuture<Boolean> waitReadyAsync(Duration timeout) {
    long pause = Math.min(NANOSECONDS.convert(readyIn()), NANOSECONDS.convert(timeout));
    return pause <= 0
        ? CompletableFuture.completedFuture(readyIn().isZero())
        : CompletableFuture.supplyAsync(
            () -> readyIn().isZero(), CompletableFuture.delayedExecutor(pause, NANOSECONDS));
  }

  /**
   * Calls {@code listener} with the old and the new snapshot when the state, the mode or {@code
   * shared} changes, also without calls. A short state can be skipped. All such listeners of a
   * client run in order on one thread, for which no call or report waits. Their exceptions are
   * logged.
   */
  Subscription onChange(BiConsumer<Snapshot, Snapshot> listener);

  /**
   * Registers the circuit, even if somebody has unregistered it, and gets its state. The future
   * fails if the cluster refuses the policy, but not if no node answers.
   */
  CompletableFuture<Snapshot> register();

  /** Reads the status in the cluster, which includes the outcomes of this client so far. */
  CompletableFuture<Status> status();

  /**
   * Opens the circuit for the fleet. Needs the role {@code operate}.
   *
   * @param expiry how long it stays open; null for the expiry of the policy
   */
  CompletableFuture<Snapshot> open(@Nullable String reason, @Nullable Duration expiry);

  /** Closes the circuit for the fleet. Needs the role {@code operate}. */
  CompletableFuture<Snapshot> close(@Nullable String reason);

  /** Closes the circuit for the fleet, and forgets its failures. Needs {@code operate}. */
  CompletableFuture<Snapshot> reset();

  /**
   * Sets the mode for the fleet. Needs the role {@code operate}.
   *
   * @param duration how long the mode lasts; null for until the next command
   */
  CompletableFuture<Snapshot> setMode(
      Mode mode, @Nullable String reason, @Nullable Duration duration);
}
