package brama.client.internal.outcome;

import brama.client.Failure;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/**
 * A failure as it counts. Few reasons are ever sent, so a failing call does not pay for making one.
 *
 * @param type the type of the error, which goes before the text; or empty
 * @param text can have secrets, so only {@link #reason} leaves the process
 * @param errorClass fits into a report; empty for none
 * @param retryAfter positive
 * @param isTimeout whether lost time can excuse it, also if a rule gives it another class
 * @param facts null if the class says all
 */
public record Cause(
    String type,
    String text,
    String errorClass,
    @Nullable Duration retryAfter,
    boolean isTimeout,
    @Nullable Facts facts) {
  public Cause(String type, String text, String errorClass, @Nullable Duration retryAfter) {
    this(type, text, errorClass, retryAfter, errorClass.equals(Failure.TIMEOUT), null);
  }

  Cause with(@Nullable Facts found) {
    return new Cause(type, text, errorClass, retryAfter, isTimeout, found);
  }

  /** Returns the failure with those facts that a report has. See {@link Facts#beside}. */
  public Cause reported(@Nullable Duration took) {
    return with((facts == null ? Facts.NONE : facts).beside(errorClass, took));
  }

  public String reason() {
    String separator = type.isEmpty() || text.isEmpty() ? "" : ": ";
    return Reason.clean(type + separator + Databases.withoutRedisArguments(Reason.firstLine(text)));
  }
}
