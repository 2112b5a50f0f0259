package brama.client;

import static brama.client.Clock.MILLI;
import static brama.client.Clock.NEVER;
import static java.util.Objects.requireNonNull;
import static java.util.Objects.requireNonNullElse;

import java.time.Duration;
import java.util.Objects;
import java.util.function.Function;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/** Turns results and errors into outcomes, by the options of a circuit and of its client. */
final class Classifier {
  final Context context;

  /** Keeps the gate from being forgotten. Each handle and each call has a judge. */
  Gates.@Nullable Use use;

  private final CircuitName name;
  private final long dropLimit;
  private final @Nullable Predicate<Throwable> ignore;
  private final @Nullable Predicate<Throwable> accept;
  private final @Nullable Function<Object, @Nullable Failure> judgeResult;
  private final @Nullable Function<Throwable, @Nullable String> reason;
  private final @Nullable Function<Throwable, @Nullable String> classify;

  Classifier(Context context, CircuitBuilder options) {
    Settings settings = context.settings;
    Duration limit = options.dropLimit != null ? options.dropLimit : settings.dropLimit;
    this.context = context;
    name = options.name;
    dropLimit = limit == null ? NEVER : Checks.nanos(limit);
    ignore = options.ignore;
    accept = options.accept;
    judgeResult = options.judgeResult;
    reason = options.reason != null ? options.reason : settings.reason;
    classify = options.classify != null ? options.classify : settings.classify;
  }

  void endWithResult(Ticket ticket, @Nullable Object result, Results kind) {
    if (kind != Results.HTTP) {
      noteIfUnseen(result, kind);
    }
    Cause cause = null;
    if (judgeResult != null && result != null) {
      Failure failure =
          context.log.guard("judgeResult", () -> requireNonNull(judgeResult).apply(result));
      cause = failure == null ? null : describe(failure, result);
    } else if (kind == Results.HTTP && result != null) {
      cause = context.log.guard("an HttpResponse", () -> classifyResponse(ticket, result));
    }
    ticket.end(cause == null ? Outcome.SUCCESS : Outcome.FAILURE, cause);
  }

  void noteIfUnseen(@Nullable Object result, Results kind) {
    if (kind != Results.PLAIN && result != null && (judgeResult == null || !kind.isResponse())) {
      context.unseen.note(name, result, kind);
    }
  }

  private @Nullable Cause classifyResponse(Ticket ticket, Object response) {
    Failure failure =
        ticket.gate.report.load()
            ? Results.failureOrQuotaOf(response)
            : Results.failureOf(response);
    return failure == null ? null : withFacts(describe(failure), response);
  }

  Outcome endWithError(Ticket ticket, Throwable thrown) {
    Throwable error = FailureKind.unwrap(thrown);
    FailureKind kind = ticket.kindOf(error);
    if (kind == FailureKind.CANCELLED) {
      return ticket.cancel();
    } else if (kind == FailureKind.CALLER) {
      if (isRejectedInside(ticket, error)) {
        ticket.gate.probes.widen();
      }
      return ticket.ignore();
    } else if (holds("ignore", ignore, error)) {
      return ticket.ignore();
    }
    return holds("accept", accept, error)
        ? ticket.succeed()
        : ticket.end(Outcome.FAILURE, describe(error, kind, ticket.gate.view));
  }

  /** Returns the failure that a cancellation after this time is, if any. */
  @Nullable Cause dropped(long duration) {
    return duration < dropLimit ? null : timeout("cancelled after the drop limit of ", dropLimit);
  }

  Cause timeout(String text, long limit) {
    return describe(new Failure(text + limit / MILLI + " ms", Failure.TIMEOUT, null));
  }

  /** A rule for the error's type comes first, unless its status or {@code timeout} is ignored. */
  Cause describe(Throwable error, FailureKind kind, View view) {
    String type = FailureKind.typeOf(error);
    int status = HttpErrors.statusOf(error);
    String chosen = choose("classify", classify, error);
    String errorClass = kind == FailureKind.TIMEOUT ? Failure.TIMEOUT : FailureKind.classOf(error);
    if (status != 0 && view.hasStatedRule(String.valueOf(status))) {
      errorClass = String.valueOf(status);
    }
    if (chosen != null) {
      errorClass = Reason.className(chosen);
    } else if (view.classes.containsKey(type) && !view.ignores(errorClass)) {
      errorClass = type;
    }
    boolean isTimeout =
        chosen == null ? kind == FailureKind.TIMEOUT : chosen.equals(Failure.TIMEOUT);
    String text = choose("reason", reason, error);
    Facts facts = chosen != null ? null : Chains.inError(error, !context.settings.typeOnlyReasons);
    return text != null
        ? new Cause("", text, errorClass, null, isTimeout, facts)
        : new Cause(type, textOf(error, status), errorClass, null, isTimeout, facts);
  }

  /** Libraries put the body of a response into the message, and wrappers repeat that. */
  private String textOf(Throwable error, int status) {
    if (context.settings.typeOnlyReasons) {
      return "";
    }
    String message = HttpErrors.isFromParser(error) ? "" : FailureKind.messageOf(error);
    return status != 0 && (message.isEmpty() || HttpErrors.canQuoteBody(error, message))
        ? "HTTP status " + status
        : message;
  }

  Cause describe(Failure failure) {
    String errorClass = Reason.className(requireNonNullElse(failure.errorClass(), ""));
    String text =
        context.settings.typeOnlyReasons ? errorClass : requireNonNullElse(failure.reason(), "");
    Duration wait = failure.retryAfter();
    return new Cause("", text, errorClass, wait == null || Checks.nanos(wait) == 0 ? null : wait);
  }

  /** A class that the program has chosen wins over the facts of the result. */
  Cause describe(Failure failure, Object result) {
    Cause cause = describe(failure);
    return cause.errorClass().isEmpty() || HttpResponses.isOwn(failure, result)
        ? withFacts(cause, result)
        : cause;
  }

  private static Cause withFacts(Cause cause, Object result) {
    return cause.with(Chains.inResult(result, cause.retryAfter()));
  }

  void tell(Outcome outcome, long duration) {
    var hook = context.settings.onCall;
    if (hook != null) {
      context.log.run("onCall", () -> hook.onCall(name, outcome, Duration.ofNanos(duration)));
    }
  }

  /** Returns whether a probe ends with a rejection by its own circuit. */
  boolean isRejectedInside(Ticket ticket, Throwable error) {
    return ticket.isProbe() && FailureKind.find(error, this::isOwnRejection) != null;
  }

  private boolean isOwnRejection(Throwable error) {
    return error instanceof RejectedException rejected
        && rejected.rejection().circuit().equals(name);
  }

  private boolean holds(String option, @Nullable Predicate<Throwable> filter, Throwable error) {
    return filter != null
        && Objects.equals(context.log.guard(option, () -> filter.test(error)), true);
  }

  private @Nullable String choose(
      String option, @Nullable Function<Throwable, @Nullable String> chooser, Throwable error) {
    return chooser == null ? null : context.log.guard(option, () -> chooser.apply(error));
  }
}
