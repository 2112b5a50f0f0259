package brama.client.internal.base;

import java.time.Duration;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** The options that both a client and a circuit can have. Each is null if it is not set. */
public record FailureRules(
    @Nullable Function<Throwable, @Nullable String> reason,
    @Nullable Function<Throwable, @Nullable String> classify,
    @Nullable Duration dropLimit) {
  /** Returns these rules, with the {@code defaults} for those that are not set. */
  public FailureRules over(FailureRules defaults) {
    return new FailureRules(
        reason != null ? reason : defaults.reason,
        classify != null ? classify : defaults.classify,
        dropLimit != null ? dropLimit : defaults.dropLimit);
  }
}
