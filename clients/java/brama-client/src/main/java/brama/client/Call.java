package brama.client;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/**
 * An admitted call. Any thread can end it, and no method waits for the cluster. Only the first end
 * counts. Each end returns how the call has counted; a later one returns {@code IGNORED}.
 */
public non-sealed interface Call extends Admission, AutoCloseable {
  /** Returns whether the call tests a half-open circuit. Others wait for its end. */
  boolean isProbe();

  /** States how long the call took, in the place of the time since its admission. */
  Call took(Duration duration);

  /**
   * Runs {@code work}. While this call runs, calls of its circuit in there share its slot under a
   * limit or shedding, and the permit of a probe.
   */
  <T extends @Nullable Object, E extends Throwable> T inside(Circuit.Work<T, E> work) throws E;

  /**
   * Notes that the call is a stream, and has delivered an item. Call this for each item. The first
   * one is the dependency's answer: it sets the latency, and frees the call's slot under a limit.
   * The call must still be ended, and a later failure counts.
   */
  default void item() {}

  /** Ends the call as a success. */
  Outcome succeed();

  /** Is {@link #succeed}, with {@link ClientBuilder#warnUnseen a warning} for unfinished work. */
  default Outcome succeedWith(@Nullable Object result) {
    return succeed();
  }

  /**
   * Ends the call as a failure, with the reason and the class of {@code error}. Unlike {@link
   * #endWith}, it also counts a client error, such as a 404, unless the policy is adaptive.
   */
  Outcome fail(Throwable error);

  /**
   * Is {@link #fail(Throwable)}, but ignores an error that is about this process alone, such as
   * that of a bulkhead. Unlike {@link #endWith}, it takes a cancellation for a failure, except that
   * of a probe within 250 ms of the rejection of a parallel call. Such calls then wait for the next
   * probes, whose cancellation is a failure again.
   */
  default Outcome failUnlessLocal(Throwable error) {
    return fail(error);
  }

  /** Ends the call as this failure. */
  Outcome fail(Failure failure);

  /**
   * Is {@link #fail(Failure)}. If that has no class and {@code result} is an HTTP response, an
   * adaptive policy decides by its status and its time to retry.
   */
  default Outcome failWith(Failure failure, Object result) {
    return fail(failure);
  }

  /** Ends the call as {@link Circuit#call} does after this error, which need not be a failure. */
  Outcome endWith(Throwable error);

  /** Ends the call as {@link Circuit#call} does after this result, such as an HTTP response. */
  default Outcome endWithResult(@Nullable Object result) {
    return succeedWith(result);
  }

  /** Ends a call that says nothing about the dependency. */
  Outcome ignore();

  /** Ends a call that its caller has given up: see {@link FailureOptions#dropLimit}. */
  Outcome cancel();

  /** Ends the call without counting it, for {@link Circuit#pastCall}. A probe is ignored. */
  void forget();

  /** Is {@link #forget}, but it counts as running until a {@link Circuit#pastCall} ends. */
  default void detach() {
    forget();
  }

  /** Cancels the call unless it has ended. */
  @Override
  default void close() {
    cancel();
  }
}
