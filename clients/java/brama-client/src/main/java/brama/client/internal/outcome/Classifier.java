package brama.client.internal.outcome;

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
import java.util.function.Supplier;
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
  private final Rules own;

  /** The circuit's rules for failures, with those of its client as their defaults. */
  private final FailureRules failures;

  public Classifier(Rules rules, Settings settings, Log log, Unseen unseen) {
    this.log = log;
    this.unseen = unseen;
    own = rules;
    failures = rules.failures().over(settings.failureRules);
    typeOnlyReasons = settings.typeOnlyReasons;
    dropLimit = failures.dropLimit() == null ? NEVER : Checks.nanos(failures.dropLimit());
  }

  public boolean judgesResults() {
    return own.judgeResult != null;
  }

  /** Returns the failure that the program takes a result for, or null for a success. */
  public @Nullable Cause failureOf(Object result) {
    Failure failure = log.guard("judgeResult", () -> requireNonNull(own.judgeResult).apply(result));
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
    return holds("ignore", own.ignore, error);
  }

  /** Returns whether the program counts the error as a success. */
  public boolean accepts(Throwable error) {
    return holds("accept", own.accept, error);
  }

  public boolean hasDropLimit() {
    return dropLimit != NEVER;
  }

  /** Returns the failure that a cancellation after this time is, if any. */
  public @Nullable Cause dropped(long duration) {
    return duration < dropLimit
        ? null
        : Cause.timeout("cancelled after the drop limit of ", dropLimit);
  }

  /** A rule for the error's type comes first, unless its status or {@code timeout} is ignored. */
  public Cause describe(Throwable error, FailureKind kind, ClassRules rules) {
    String type = FailureKind.typeOf(error);
    Facts plain = Chains.inPlainError(error);
    int status = plain != null ? 0 : HttpErrors.statusOf(error);
    String chosen = choose("classify", failures.classify(), error);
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
    String stated = choose("reason", failures.reason(), error);
    // The report of a chosen class has no facts, but its reason can need them.
    boolean needsFacts =
        chosen == null
            || (stated == null
                && (typeOnlyReasons || (status == 0 && ClientErrors.canBeIn(error))));
    Facts found = plain != null ? plain : needsFacts ? Chains.inError(error) : Facts.NONE;
    Facts facts = chosen == null ? found : null;
    if (stated != null) {
      return new Cause("", () -> stated, null, errorClass, null, isTimeout, facts);
    }
    String message = Reason.bounded(Throwables.messageOf(error));
    var text =
        plain != null ? (Supplier<String>) () -> message : textOf(error, message, status, found);
    var parts = typeOnlyReasons ? ReasonParts.of(error, found, plain != null) : null;
    return new Cause(type, text, parts, errorClass, null, isTimeout, facts);
  }

  /** Libraries put a response's body or a refused value into a message, and wrappers repeat it. */
  private static Supplier<String> textOf(Throwable error, String own, int status, Facts facts) {
    String message = HttpErrors.isFromParser(error) ? "" : own;
    if (status != 0 && (message.isEmpty() || HttpErrors.canQuoteBody(error, message))) {
      return () -> "HTTP status " + status;
    } else if (status != 0 || !ClientErrors.canBeIn(error)) {
      return () -> message;
    }
    boolean isBulk =
        Throwables.find(error, each -> Databases.isBulkFailure(each.getClass())) != null;
    return () -> ClientErrors.textOf(message, isBulk, facts);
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
