package brama.client;

import brama.client.internal.base.Exceptions;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/** The cluster has refused a request, or has not answered. A guarded call never throws this. */
public final class ClusterException extends RuntimeException {

  private static final long serialVersionUID = 1;
  private static final Set<String> NOT_APPLIED =
      Set.of(
          Exceptions.NOT_CONNECTED,
          "NO_LEADER",
          "NO_ROOM",
          "OVERLOADED",
          "STOPPING",
          "TOO_MANY_SESSIONS");

  private final String reason;
  private final int status;

  ClusterException(String message, String reason, int status, @Nullable Throwable cause) {
    super(message, cause);
    this.reason = reason;
    this.status = status;
  }

  /** Returns a reason of errors.proto such as {@code NO_LEADER}, or {@code NOT_CONNECTED}. */
  public String reason() {
    return reason;
  }

  /** Returns the HTTP status, or 0 without one. */
  public int status() {
    return status;
  }

  /** Returns whether the request can have had its effect. */
  public boolean maybeApplied() {
    return !NOT_APPLIED.contains(reason) && (status < 300 || status >= 500);
  }

  /** Returns whether the same request can succeed later, or on another node. */
  public boolean isTemporary() {
    return maybeApplied()
        || NOT_APPLIED.contains(reason)
        || status == 401
        || status == 408
        || status == 429;
  }
}
