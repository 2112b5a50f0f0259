package brama.client;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** The circuit has not admitted a call, so it was not made. It has no stack trace. */
public final class RejectedException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final CircuitName circuit;
  private final State state;
  private final @Nullable String reason;
  private final @Nullable Duration retryAfter;
  private final @Nullable RejectionCause rejectionCause;

  /** The message leaves the reason out, since that can come from another program. */
  public RejectedException(Rejection rejection) {
    this(rejection, null);
  }

  /** The cause is no component of the record, because that would break programs' patterns. */
  RejectedException(Rejection rejection, @Nullable RejectionCause rejectionCause) {
    super(null, null, true, false);
    this.rejectionCause = rejectionCause;
    circuit = rejection.circuit();
    state = rejection.state();
    reason = rejection.reason();
    retryAfter = rejection.retryAfter();
  }

  /** Returns the state, the reason and the time to try again. */
  public Rejection rejection() {
    return new Rejection(circuit, state, reason, retryAfter);
  }

  @Override
  public String getMessage() {
    String name = Json.nameOf(rejectionCause == null ? state : rejectionCause);
    String text = "the circuit " + circuit + " (" + name + ") rejected the call";
    String why = rejectionCause == null ? "" : rejectionCause.explain(reason);
    return why.isEmpty() ? text : text + ": " + why;
  }
}
