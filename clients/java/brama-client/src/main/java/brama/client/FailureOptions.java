package brama.client;

import brama.client.internal.base.Checks;
import brama.client.internal.base.FailureRules;
import java.time.Duration;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * How errors become failures. An option of a circuit wins over that of its client. If one of these
 * functions throws, the client logs that and decides by itself.
 *
 * @param <B> the builder
 */
public abstract sealed class FailureOptions<B> permits ClientBuilder, CircuitBuilder {
  private @Nullable Function<Throwable, @Nullable String> reason;
  private @Nullable Function<Throwable, @Nullable String> classify;
  private @Nullable Duration dropLimit;

  FailureOptions() {}

  abstract B self();

  FailureRules failureRules() {
    return new FailureRules(reason, classify, dropLimit);
  }

  /** Chooses the reason of a failure, which still loses its secrets. Null leaves the choice. */
  public B reason(Function<Throwable, @Nullable String> reason) {
    this.reason = reason;
    return self();
  }

  /** Chooses the class of a failure. Null leaves the choice to the client. */
  public B classify(Function<Throwable, @Nullable String> classify) {
    this.classify = classify;
    return self();
  }

  /**
   * Makes a call that is cancelled or interrupted after this time a timeout, and ignores an earlier
   * one. By default, all are ignored, and five in a row after the same wait throttle this process.
   */
  public B dropLimit(Duration limit) {
    dropLimit = Checks.positive("dropLimit", limit);
    return self();
  }
}
