package brama.client;

import brama.client.internal.api.CircuitOptions;
import brama.client.internal.api.Client;
import brama.client.internal.base.Exceptions;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** Lets the internal packages call those constructors of public types that are no API. */
final class Constructors implements Exceptions, Client.Builders {
  @Override
  public ClusterException cluster(
      String message, String reason, int status, @Nullable Throwable cause) {
    return new ClusterException(message, reason, status, cause);
  }

  @Override
  public CallTimeoutException timeout(long timeout, @Nullable Throwable cause) {
    return new CallTimeoutException(timeout, cause);
  }

  @Override
  public RejectedException rejected(
      Rejection rejection, String cause, String explanation, @Nullable String sheddingCause) {
    return new RejectedException(
        rejection, RejectionCause.valueOf(cause), explanation, sheddingCause);
  }

  @Override
  public CircuitBuilder circuit(String name, Function<CircuitOptions, Circuit> factory) {
    return new CircuitBuilder(name, factory);
  }
}
