package brama.resilience4j;

import brama.client.Call;
import brama.client.Circuit;
import brama.client.Failure;
import brama.client.Outcome;
import brama.client.internal.base.Throwables;
import brama.client.internal.outcome.Results;
import io.github.resilience4j.circuitbreaker.CallNotPermittedException;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.TransitionCheckResult;
import io.github.resilience4j.circuitbreaker.ResultRecordedAsFailureException;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnErrorEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnIgnoredErrorEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnSuccessEvent;
import io.github.resilience4j.core.functions.Either;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import org.jspecify.annotations.Nullable;

/**
 * Classifies the end of a call by the breaker's configuration, and passes it to the event
 * consumers, the metrics, the stand-in breaker and the Brama client. Each method takes the client's
 * call, or null if the caller has none.
 */
final class Outcomes {

  private final String name;
  private final CircuitBreakerConfig config;
  private final Circuit circuit;
  private final Tracker tracker;
  private final Events events;
  private final Probes probes;

  /** The program has a rule for results, which replaces that of the client. */
  private final boolean hasResultRule;

  /** The longest hold. Null if the thresholds of the configuration are not the circuit's. */
  private final @Nullable Duration longestHold;

  Outcomes(
      CircuitBreakerConfig config,
      Circuit circuit,
      Tracker tracker,
      Events events,
      Probes probes,
      @Nullable Duration longestHold) {
    this.longestHold = longestHold;
    this.name = circuit.name().identifier();
    this.config = config;
    this.circuit = circuit;
    this.tracker = tracker;
    this.events = events;
    this.probes = probes;
    hasResultRule =
        !config.getRecordResultPredicate().equals(Configs.DEFAULTS.getRecordResultPredicate())
            || !config.getTransitionOnResult().equals(Configs.DEFAULTS.getTransitionOnResult());
  }

  void result(@Nullable Call call, Duration took, @Nullable Object result) {
    if (result == null) {
      end(call, took, null, null, null);
    } else if (config.getRecordResultPredicate().test(result)) {
      end(call, took, result, new ResultRecordedAsFailureException(name, result), null);
    } else {
      end(call, took, result, null, pauseAfter(Either.left(result)));
    }
  }

  void error(@Nullable Call call, Duration took, Throwable thrown) {
    boolean wrapped = thrown instanceof CompletionException || thrown instanceof ExecutionException;
    Throwable error = wrapped && thrown.getCause() != null ? thrown.getCause() : thrown;
    Phase phase = tracker.current();
    if (phase.state() == State.HALF_OPEN && isOwnRejection(error)) {
      probes.widen();
    }
    boolean bySibling = false;
    if (phase.standIn() != null && phase.state() == State.HALF_OPEN && isCancellation(error)) {
      call = find(call, took);
      bySibling = probes.onCancelled(call);
    }
    if (!bySibling && !config.getIgnoreExceptionPredicate().test(error)) {
      boolean failed = config.getRecordExceptionPredicate().test(error);
      end(call, took, null, failed ? error : null, pauseAfter(Either.right(error)));
      return;
    }
    Call ignored = find(call, took);
    if (phase.standIn() != null && !probes.lacksSlot(ignored)) {
      phase.standIn().releasePermission();
    }
    if (ignored.isProbe() && isCancellation(error)) {
      ignored.forget(); // The call is ignored too, and the client learns to protect the next probe.
    } else {
      ignored.ignore();
    }
    probes.end(ignored, false);
    if (phase.isObserved() && events.hasConsumers()) {
      events.publish(new CircuitBreakerOnIgnoredErrorEvent(name, took, error));
    }
  }

  private void end(
      @Nullable Call given,
      Duration took,
      @Nullable Object result,
      @Nullable Throwable failure,
      @Nullable Duration pause) {
    Call call = find(given, took).took(took);
    Phase phase = tracker.current();
    Outcome judged = failure == null ? judge(call, result) : null;
    if (judged == Outcome.FAILURE) {
      failure = new ResultRecordedAsFailureException(name, result);
    }
    if (phase.isObserved() && events.hasConsumers()) {
      events.publish(
          failure == null
              ? new CircuitBreakerOnSuccessEvent(name, took)
              : new CircuitBreakerOnErrorEvent(name, took, failure));
    }
    // The client is before the meter, so that a report that the meter causes has this call.
    Outcome outcome;
    if (judged != null) {
      outcome = judged;
    } else if (pause != null && phase.state() == State.CLOSED) {
      outcome = call.fail(new Failure("transitionOnResult asks for a pause", null, pause));
    } else if (failure == null) {
      outcome = call.succeedWith(result);
    } else if (failure instanceof ResultRecordedAsFailureException) {
      // The error's message has the result, which is not for the whole fleet.
      Failure recorded = Failure.of("recordResult counts the result as a failure");
      outcome = result == null ? call.fail(recorded) : call.failWith(recorded, result);
    } else {
      outcome = call.failUnlessLocal(failure);
    }
    if (phase.isObserved()) {
      phase.meter().count(failure != null, took.toNanos());
    }
    boolean counts = outcome != Outcome.IGNORED;
    if (counts && phase.state() == State.HALF_OPEN) {
      probes.onCounted(call, failure == null);
    }
    CircuitBreaker standIn = phase.standIn();
    if (standIn != null) {
      Meter.count(standIn, failure != null, took.toNanos());
      if (pause != null && standIn.getState() == State.CLOSED) {
        standIn.transitionToOpenStateFor(pause);
      }
      probes.end(call, counts); // The probe's siblings wait for the verdict.
    } else if (probes.end(call, counts)) {
      tracker.askForVerdict();
    } else if (counts
        && phase.state() == State.CLOSED
        && longestHold != null
        && phase.meter().holdAfter(failure != null, took.toNanos(), longestHold)) {
      tracker.askForVerdict();
      tracker.onHold(phase.meter());
    }
  }

  /** Lets the client end a call that has returned a response or a query. Else returns null. */
  private @Nullable Outcome judge(Call call, @Nullable Object result) {
    Results kind = hasResultRule ? Results.PLAIN : Results.of(result);
    return kind.isResponse() || kind == Results.QUERY ? call.endWithResult(result) : null;
  }

  private boolean isOwnRejection(Throwable error) {
    return Throwables.find(error, CallNotPermittedException.class::isInstance)
            instanceof CallNotPermittedException rejection
        && name.equals(rejection.getCausingCircuitBreakerName());
  }

  private static boolean isCancellation(Throwable error) {
    return Throwables.find(
            error,
            each -> each instanceof InterruptedException || each instanceof CancellationException)
        != null;
  }

  private Call find(@Nullable Call given, Duration took) {
    if (given != null) {
      return given;
    }
    // The duration of a caller is exact only to the unit of its clock.
    Call probe = probes.take(took.toNanos() - config.getTimestampUnit().toNanos(1));
    return probe == null ? circuit.pastCall(took) : probe;
  }

  private @Nullable Duration pauseAfter(Either<Object, Throwable> end) {
    TransitionCheckResult check = config.getTransitionOnResult().apply(end);
    if (!check.isTransitionToOpen()) {
      return null;
    }
    Instant until = check.getWaitUntil();
    Duration wait = check.getWaitDuration();
    if (wait == null) {
      wait =
          until == null
              ? Duration.ofMillis(config.getWaitIntervalFunctionInOpenState().apply(1))
              : Duration.between(Configs.clock(config).instant(), until);
    }
    return Policies.bounded(wait);
  }
}
