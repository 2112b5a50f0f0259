package brama.client;

import brama.client.internal.base.Json;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** The circuit has not admitted a call, so it was not made. It has no stack trace. */
public final class RejectedException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final CircuitName circuit;
  private final State state;
  private final @Nullable String reason;
  private final @Nullable Duration retryAfter;

  // Both are null if the state is the cause.
  private final @Nullable RejectionCause rejectionCause;
  private final @Nullable String explanation;

  private final @Nullable String sheddingCause;

  /** The message leaves the reason out, since that can come from another program. */
  public RejectedException(Rejection rejection) {
    this(rejection, null, null, null);
  }

  /** The cause is no component of the record, because that would break programs' patterns. */
  RejectedException(
      Rejection rejection,
      @Nullable RejectionCause rejectionCause,
      @Nullable String explanation,
      @Nullable String sheddingCause) {
    super(null, null, true, false);
    this.rejectionCause = rejectionCause;
    this.explanation = explanation;
    this.sheddingCause = sheddingCause;
    circuit = rejection.circuit();
    state = rejection.state();
    reason = rejection.reason();
    retryAfter = rejection.retryAfter();
  }

  /** Returns the state, the reason and the time to try again. */
  public Rejection rejection() {
    return new Rejection(circuit, state, reason, retryAfter);
  }

  /**
   * Returns what has stopped the call: {@code open}, {@code half_open}, {@code forced}, {@code
   * suspended}, {@code shedding}, {@code ramp}, {@code hold}, {@code offline} or {@code
   * unanswered}.
   */
  public String rejectionCause() {
    return Json.nameOf(rejectionCause == null ? state : rejectionCause);
  }

  /**
   * Returns why the cluster sheds calls: {@code outage}, {@code overload}, {@code quota} or {@code
   * yielding}. It is null for any other rejection, and if the nodes are older than 0.15.0.
   */
  public @Nullable String sheddingCause() {
    return sheddingCause;
  }

  @Override
  public String getMessage() {
    String text = "the circuit " + circuit + " (" + rejectionCause() + ") rejected the call";
    return explanation == null ? text : text + ": " + explanation;
  }
}
