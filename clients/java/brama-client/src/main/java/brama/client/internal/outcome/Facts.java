package brama.client.internal.outcome;

import brama.client.Failure;
import brama.client.internal.base.Checks;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * The attributes of a failure, such as its HTTP status, error codes and SQLSTATE. The cluster uses
 * them to tell a client error from an outage. See "Facts" in protocol.md.
 *
 * @param chains one for a plain error, and else one for each member of its group
 * @param duration how long the call ran, if the cluster wants that
 */
public record Facts(List<Chain> chains, @Nullable Duration duration) {
  static final Facts NONE = new Facts(Chain.NONE);

  /** The facts of an error with its causes. Absent ones are 0 or empty. */
  record Chain(
      int status,
      List<String> codes,
      String sqlstate,
      boolean fatal,
      List<String> types,
      int number,
      boolean timeout,
      boolean network,
      @Nullable Duration retryAfter) {
    static final Chain NONE = ofResponse(0, null);

    static Chain ofResponse(int status, @Nullable Duration retryAfter) {
      return new Chain(status, List.of(), "", false, List.of(), 0, false, false, retryAfter);
    }

    Chain withNumber(int other) {
      return new Chain(status, codes, sqlstate, fatal, types, other, timeout, network, retryAfter);
    }

    /** Returns the facts of an item of a bulk request, whose status is 0 if it has none. */
    Chain ofItem(int item) {
      return new Chain(item, List.of(), "", false, List.of(), 0, timeout, network, null);
    }

    private Chain asTimeout() {
      return new Chain(status, codes, sqlstate, fatal, types, number, true, network, retryAfter);
    }

    /** Returns whether both differ at most in the length of the time to retry. */
    boolean isLike(Chain other) {
      return status == other.status
          && codes.equals(other.codes)
          && sqlstate.equals(other.sqlstate)
          && fatal == other.fatal
          && types.equals(other.types)
          && number == other.number
          && timeout == other.timeout
          && network == other.network
          && (retryAfter == null) == (other.retryAfter == null);
    }

    private boolean saysMoreThan(String errorClass) {
      return retryAfter != null
          || !sqlstate.isEmpty()
          || fatal
          || !types.isEmpty()
          || (timeout && !errorClass.equals(Failure.TIMEOUT))
          || (status != 0 && (network || !errorClass.equals(String.valueOf(status))))
          || (!codes.isEmpty() && (network || !codes.equals(List.of(errorClass))));
    }

    private Json encode() {
      return Json.of("status", status == 0 ? null : status, "codes", codes.isEmpty() ? null : codes)
          .put("sqlstate", sqlstate.isEmpty() ? null : sqlstate)
          .put("fatal", fatal ? true : null)
          .put("types", types.isEmpty() ? null : types)
          .put("number", number == 0 ? null : number)
          .put("timeout", timeout ? true : null)
          .put("network", network ? true : null)
          .put("retry_after_ms", millis(retryAfter));
    }
  }

  Facts(Chain chain) {
    this(List.of(chain), null);
  }

  /**
   * Returns what a report has of these facts, or null if the class says all. {@code took} is the
   * call's duration while the view has {@code report.load}.
   */
  @Nullable Facts beside(String errorClass, @Nullable Duration took) {
    Chain first = chains.get(0);
    if (chains.size() > 1) {
      return new Facts(chains, took);
    } else if (took == null) {
      // By its class alone, a client error would be a failure that the program has stated.
      return first.saysMoreThan(errorClass) || ClientErrors.isClientError(first) ? this : null;
    } else if (errorClass.equals(Failure.TIMEOUT)) {
      return new Facts(List.of(first.asTimeout()), took);
    }
    return first.saysMoreThan("") ? new Facts(chains, took) : null;
  }

  boolean isClientError() {
    return chains.size() == 1
        ? ClientErrors.isClientError(chains.get(0))
        : chains.stream().allMatch(ClientErrors::isClientError);
  }

  boolean isDenial() {
    return chains.stream().anyMatch(chain -> chain.status == 401 || chain.status == 403);
  }

  /** Returns the status, else the first code, of an answer that nothing outweighs; or "". */
  public String answer() {
    Chain first = chains.get(0);
    if (chains.size() > 1 || first.timeout || first.network) {
      return "";
    } else if (first.status != 0) {
      return String.valueOf(first.status);
    }
    return first.codes.isEmpty() ? "" : first.codes.get(0);
  }

  /** Returns whether both differ at most in the lengths of their times. */
  public boolean isLike(Facts other) {
    boolean isLike = chains.size() == other.chains.size();
    for (int i = 0; isLike && i < chains.size(); i++) {
      isLike = chains.get(i).isLike(other.chains.get(i));
    }
    return isLike;
  }

  public Json encode() {
    List<Json> encoded = chains.stream().map(Chain::encode).toList();
    Json json = encoded.size() == 1 ? encoded.get(0) : Json.of("members", encoded);
    return json.put("duration_ms", millis(duration));
  }

  private static @Nullable Long millis(@Nullable Duration time) {
    return time == null ? null : Math.min(Checks.nanos(time) / Clock.MILLI, Integer.MAX_VALUE);
  }
}
