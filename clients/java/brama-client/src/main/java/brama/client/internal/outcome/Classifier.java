package brama.client.internal.outcome;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static java.util.Objects.requireNonNull;
import static java.util.Objects.requireNonNullElse;

import brama.client.Failure;
import brama.client.internal.base.Checks;
import brama.client.internal.base.FailureRules;
import brama.client.internal.base.Log;
import brama.client.internal.base.Settings;
import brama.client.internal.base.Throwables;
import java.time.Duration;
import java.util.Objects;
import java.util.function.Function;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/**
 * Applies the program's rules to a result or an error: "Errors that are ignored" in protocol.md.
 */
public final class Classifier {
  /** The rules that a program has given to one circuit. Each is null if it is not set. */
  public record Rules(
      @Nullable Predicate<Throwable> ignore,
      @Nullable Predicate<Throwable> accept,
      @Nullable Function<Object, @Nullable Failure> judgeResult,
      FailureRules failures) {}

  private final Log log;
  private final Unseen unseen;
  private final boolean typeOnlyReasons;
  private final long dropLimit;
  private final @Nullable Predicate<Throwable> ignore;
  private final @Nullable Predicate<Throwable> accept;
  private final @Nullable Function<Object, @Nullable Failure> judgeResult;
  private final @Nullable Function<Throwable, @Nullable String> reason;
  private final @Nullable Function<Throwable, @Nullable String> classify;

  public Classifier(Rules rules, Settings settings, Log log, Unseen unseen) {
    FailureRules failures = rules.failures().over(settings.failureRules);
    Duration limit = failures.dropLimit();
    this.log = log;
    this.unseen = unseen;
    typeOnlyReasons = settings.typeOnlyReasons;
    dropLimit = limit == null ? NEVER : Checks.nanos(limit);
    ignore = rules.ignore();
    accept = rules.accept();
    judgeResult = rules.judgeResult();
    reason = failures.reason();
    classify = failures.classify();
  }

  public boolean judgesResults() {
    return judgeResult != null;
  }

  /** Returns the failure that the program takes a result for, or null for a success. */
  public @Nullable Cause failureOf(Object result) {
    Failure failure = log.guard("judgeResult", () -> requireNonNull(judgeResult).apply(result));
    return failure == null ? null : describe(failure, result);
  }

  /** Returns the failure that a response with this status is, or null for a success. */
  public @Nullable Cause failureOf(
      Object response, int status, boolean adaptive, ClassRules rules) {
    Failure failure =
        log.guard("an HTTP response", () -> Responses.judge(response, status, adaptive, rules));
    return failure == null ? null : withFacts(describe(failure), response);
  }

  /** Warns if the failures of such a result do not count. The warning names the {@code source}. */
  public void noteIfUnseen(Object source, @Nullable Object result, Results kind) {
    if (kind != Results.PLAIN && result != null) {
      unseen.note(source, result, kind);
    }
  }

  /** Returns whether the program says that the error is not about the dependency. */
  public boolean ignores(Throwable error) {
    return holds("ignore", ignore, error);
  }

  /** Returns whether the program counts the error as a success. */
  public boolean accepts(Throwable error) {
    return holds("accept", accept, error);
  }

  public boolean hasDropLimit() {
    return dropLimit != NEVER;
  }

  /** Returns the failure that a cancellation after this time is, if any. */
  public @Nullable Cause dropped(long duration) {
    return duration < dropLimit ? null : timeout("cancelled after the drop limit of ", dropLimit);
  }

  public Cause timeout(String text, long limit) {
    return describe(new Failure(text + limit / MILLI + " ms", Failure.TIMEOUT, null));
  }

  /** A rule for the error's type comes first, unless its status or {@code timeout} is ignored. */
  public Cause describe(Throwable error, FailureKind kind, ClassRules rules) {
    String type = FailureKind.typeOf(error);
    int status = HttpErrors.statusOf(error);
    String chosen = choose("classify", classify, error);
    String errorClass = kind == FailureKind.TIMEOUT ? Failure.TIMEOUT : FailureKind.classOf(error);
    if (status != 0 && rules.hasStatedRule(String.valueOf(status))) {
      errorClass = String.valueOf(status);
    }
    if (chosen != null) {
      errorClass = Reason.className(chosen);
    } else if (rules.hasRule(type) && !rules.ignores(errorClass)) {
      errorClass = type;
    }
    boolean isTimeout =
        chosen == null ? kind == FailureKind.TIMEOUT : chosen.equals(Failure.TIMEOUT);
    String stated = choose("reason", reason, error);
    Facts facts = chosen != null ? null : Chains.inError(error);
    if (stated != null) {
      return new Cause("", stated, null, errorClass, null, isTimeout, facts);
    }
    // The report of a chosen class has no facts, but its reason can need them.
    Facts found = facts;
    String parts = null;
    if (typeOnlyReasons) {
      found = facts != null ? facts : Chains.inError(error);
      parts = ReasonParts.of(error, found);
    }
    String text = Reason.firstLine(textOf(error, status, found));
    return new Cause(type, text, parts, errorClass, null, isTimeout, facts);
  }

  /**
   * Libraries put the body of a response or a refused value into the message, and wrappers repeat
   * that. {@code facts} is null if nothing has needed them yet.
   */
  private static String textOf(Throwable error, int status, @Nullable Facts facts) {
    String message = HttpErrors.isFromParser(error) ? "" : Throwables.messageOf(error);
    if (status != 0) {
      boolean hides = message.isEmpty() || HttpErrors.canQuoteBody(error, message);
      return hides ? "HTTP status " + status : message;
    } else if (!ClientErrors.canBeIn(error)) {
      return message;
    }
    String text = ClientErrors.textOf(error, facts != null ? facts : Chains.inError(error));
    return text != null ? text : Databases.withoutDocuments(Reason.firstLine(message));
  }

  public Cause describe(Failure failure) {
    String errorClass = Reason.className(requireNonNullElse(failure.errorClass(), ""));
    String text = requireNonNullElse(failure.reason(), "");
    Duration wait = failure.retryAfter();
    return new Cause("", text, errorClass, wait == null || Checks.nanos(wait) == 0 ? null : wait);
  }

  /** A class that the program has chosen wins over the facts of the result. */
  public Cause describe(Failure failure, Object result) {
    Cause cause = describe(failure);
    return cause.errorClass().isEmpty() || Responses.isOwn(failure, result)
        ? withFacts(cause, result)
        : cause;
  }

  private static Cause withFacts(Cause cause, Object result) {
    return cause.with(Chains.inResult(result, cause.retryAfter()));
  }

  private boolean holds(String option, @Nullable Predicate<Throwable> filter, Throwable error) {
    return filter != null && Objects.equals(log.guard(option, () -> filter.test(error)), true);
  }

  private @Nullable String choose(
      String option, @Nullable Function<Throwable, @Nullable String> chooser, Throwable error) {
    return chooser == null ? null : log.guard(option, () -> chooser.apply(error));
  }
}
