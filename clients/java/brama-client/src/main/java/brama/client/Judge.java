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
final class Judge {
  final Context context;
  private final CircuitName name;
  private final long dropLimit;
  private final @Nullable Predicate<Throwable> ignore;
  private final @Nullable Predicate<Throwable> accept;
  private final @Nullable Function<Object, @Nullable Failure> judgeResult;
  private final @Nullable Function<Throwable, @Nullable String> reason;
  private final @Nullable Function<Throwable, @Nullable String> classify;

  Judge(Context context, CircuitBuilder options) {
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
    Failure failure = null;
    if (judgeResult != null && result != null) {
      failure = context.log.guard("judgeResult", () -> requireNonNull(judgeResult).apply(result));
    } else if (kind == Results.HTTP && result != null) {
      failure = context.log.guard("an HttpResponse", () -> Results.failureOf(result));
    }
    if (failure == null) {
      ticket.succeed();
    } else {
      ticket.fail(failure);
    }
  }

  Outcome endWithError(Ticket ticket, Throwable thrown) {
    Throwable error = Blame.unwrap(thrown);
    Blame blame = Blame.of(error);
    if (blame == Blame.CANCELLED) {
      return ticket.cancel();
    } else if (blame == Blame.CALLER) {
      if (ticket.isProbe() && Blame.find(error, this::isOwnRejection) != null) {
        ticket.gate.decider.widenProbes();
      }
      return ticket.ignore();
    } else if (holds("ignore", ignore, error)) {
      return ticket.ignore();
    }
    return holds("accept", accept, error)
        ? ticket.succeed()
        : ticket.end(Outcome.FAILURE, describe(error, blame));
  }

  /** Returns the failure that a cancellation after this time is, if any. */
  @Nullable Cause dropped(long duration) {
    return duration < dropLimit ? null : timeout("cancelled after the drop limit of ", dropLimit);
  }

  Cause timeout(String text, long limit) {
    return describe(new Failure(text + limit / MILLI + " ms", Failure.TIMEOUT, null));
  }

  Cause describe(Throwable error, Blame blame) {
    String text = choose("reason", reason, error);
    String chosen = choose("classify", classify, error);
    String usual = blame == Blame.TIMEOUT ? Failure.TIMEOUT : Blame.classOf(error);
    String errorClass = chosen == null ? usual : Reasons.className(chosen);
    if (text != null) {
      return new Cause("", text, errorClass, null);
    }
    String message = context.settings.typeOnlyReasons ? "" : Blame.messageOf(error);
    return new Cause(Blame.typeOf(error), message, errorClass, null);
  }

  Cause describe(Failure failure) {
    String errorClass = Reasons.className(requireNonNullElse(failure.errorClass(), ""));
    String text =
        context.settings.typeOnlyReasons ? errorClass : requireNonNullElse(failure.reason(), "");
    Duration wait = failure.retryAfter();
    return new Cause("", text, errorClass, wait == null || Checks.nanos(wait) == 0 ? null : wait);
  }

  void tell(Outcome outcome, long duration) {
    var hook = context.settings.onCall;
    if (hook != null) {
      context.log.run("onCall", () -> hook.onCall(name, outcome, Duration.ofNanos(duration)));
    }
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
