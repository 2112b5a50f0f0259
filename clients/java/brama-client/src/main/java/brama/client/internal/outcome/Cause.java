package brama.client.internal.outcome;

import brama.client.Failure;
import brama.client.internal.base.Clock;
import java.time.Duration;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * Describes one failure for counting and reporting, without keeping the exception alive. Few texts
 * are ever sent or logged, so they are built and cleaned only then, and a failing call does not pay
 * for them.
 *
 * @param type the type of the error, which goes before the text; or empty
 * @param text can have secrets, so only {@link #reason} leaves the process
 * @param parts what the reason has in place of the text, which can be empty; null to send the text
 * @param errorClass fits into a report; empty for none
 * @param retryAfter positive
 * @param isTimeout whether lost time can excuse it, also if a rule gives it another class
 * @param facts null if the class says all
 */
public record Cause(
    String type,
    Supplier<String> text,
    @Nullable Supplier<String> parts,
    String errorClass,
    @Nullable Duration retryAfter,
    boolean isTimeout,
    @Nullable Facts facts) {
  public Cause(String type, String text, String errorClass, @Nullable Duration retryAfter) {
    this(type, () -> text, null, errorClass, retryAfter, errorClass.equals(Failure.TIMEOUT), null);
  }

  /** Returns the failure of a call that has passed a time limit of the client itself. */
  public static Cause timeout(String text, long limit) {
    return new Cause("", text + limit / Clock.MILLI + " ms", Failure.TIMEOUT, null);
  }

  Cause with(@Nullable Facts found) {
    return new Cause(type, text, parts, errorClass, retryAfter, isTimeout, found);
  }

  /** Returns the failure with those facts that a report has. See {@link Facts#beside}. */
  public Cause reported(@Nullable Duration took) {
    return with((facts == null ? Facts.NONE : facts).beside(errorClass, took));
  }

  /** Returns the failure without facts that would overrule the program, which has stated it. */
  public Cause stated(boolean adaptive) {
    boolean keepsFacts = facts == null || !isClientError(false) || (adaptive && !facts.isDenial());
    return keepsFacts ? this : with(null);
  }

  /**
   * Returns whether the dependency has refused the request itself, and so works. Only the adaptive
   * policy reads the class of a failure without facts.
   */
  public boolean isClientError(boolean adaptive) {
    if (retryAfter != null || isTimeout) {
      return false;
    }
    return facts == null
        ? adaptive && ClientErrors.isClientErrorClass(errorClass)
        : facts.isClientError();
  }

  /** Returns what the fleet may read. */
  public String reason() {
    // Parts have no secrets, and cleaning would take "ExpiredToken: " for the label of one.
    return parts == null ? cleanText() : withType(parts.get());
  }

  /** Returns the type and the text without known secrets, for the log of this process. */
  public String cleanText() {
    return Reason.clean(withType(Databases.withoutRedisArguments(Reason.firstLine(text.get()))));
  }

  private String withType(String rest) {
    return type.isEmpty() || rest.isEmpty() ? type + rest : type + ": " + rest;
  }
}
