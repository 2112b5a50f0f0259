package brama.client.internal.base;

import brama.client.CallTimeoutException;
import brama.client.ClusterException;
import brama.client.RejectedException;
import brama.client.Rejection;
import org.jspecify.annotations.Nullable;

/**
 * A factory for the public exceptions. Their constructors are not part of the API, so only their
 * own package can call them, and it implements this interface.
 */
public interface Exceptions {
  /** The reason of a request that can have had its effect. */
  String UNKNOWN = "OUTCOME_UNKNOWN";

  /** The reason of a request that has reached no node. */
  String NOT_CONNECTED = "NOT_CONNECTED";

  /** {@code status} is that of HTTP, or 0 without one. */
  ClusterException cluster(String message, String reason, int status, @Nullable Throwable cause);

  default ClusterException cluster(String message, String reason) {
    return cluster(message, reason, 0, null);
  }

  /** {@code timeout} is in nanoseconds. */
  CallTimeoutException timeout(long timeout, @Nullable Throwable cause);

  /** For a call that something else than the state has stopped. {@code cause} is in upper case. */
  RejectedException rejected(
      Rejection rejection, String cause, String explanation, @Nullable String sheddingCause);
}
