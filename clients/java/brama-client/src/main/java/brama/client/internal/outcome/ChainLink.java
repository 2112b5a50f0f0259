package brama.client.internal.outcome;

import brama.client.internal.outcome.Facts.Chain;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/**
 * The facts of one exception in a chain of causes, with a link to the exception that wraps it. The
 * members of a group of errors share their outer links, so each exception is read once. See "Facts"
 * in protocol.md.
 */
final class ChainLink {
  private static final int MAX_CODES = 4;
  static final int MAX_TYPES = 16;

  private final Throwable error;
  private final @Nullable ChainLink outer;
  private final int status;
  private final List<String> codes = new ArrayList<>();
  private final String sqlstate;
  private final boolean isFatal;
  private final List<Integer> numbers;
  private final @Nullable Duration retryAfter;

  ChainLink(Throwable error, @Nullable ChainLink outer) {
    this.error = error;
    this.outer = outer;
    Answer answer = Shapes.isBare(error.getClass()) ? null : new Answer(error);
    status = answer == null ? 0 : answer.status();
    sqlstate = answer == null ? "" : Databases.sqlstateOf(answer);
    isFatal = !sqlstate.isEmpty() && Databases.isFatal(error);
    numbers = answer == null ? List.of() : Databases.numbersOf(answer);
    retryAfter = answer == null ? null : answer.retryAfter();
    addNew(codes, Databases.codesOf(error), MAX_CODES);
    addNew(codes, answer == null ? List.of() : answer.codes(), MAX_CODES);
  }

  /** Returns the facts of the chain that ends here, or of each kind of item of a bulk request. */
  List<Chain> chains() {
    ChainLink answer = find(link -> link.hasStatusOrGrpcCode() || !link.sqlstate.isEmpty());
    if (answer == null) {
      answer = find(link -> !link.codes.isEmpty() || link.retryAfter != null);
    }
    answer = answer == null ? this : answer;
    boolean withTypes = !answer.hasStatusOrGrpcCode();
    var chain =
        new Chain(
            answer.status,
            answer.codesWithWrappers(),
            answer.sqlstate,
            find(link -> link.isFatal) != null,
            withTypes ? types() : List.of(),
            0,
            find(link -> FailureKind.isTimeout(link.error)) != null,
            find(ChainLink::isOfNetwork) != null,
            answer.retryAfterWithWrappers());
    List<Integer> items = Databases.statusesOfItems(error);
    if (!items.isEmpty()) {
      return items.stream().map(chain::ofItem).toList();
    }
    ChainLink numbered = withTypes ? find(link -> !link.numbers.isEmpty()) : null;
    return numbered == null
        ? List.of(chain)
        : numbered.numbers.stream().map(chain::withNumber).toList();
  }

  private boolean hasStatusOrGrpcCode() {
    return status != 0 || (!codes.isEmpty() && Grpc.CODES.contains(codes.get(0)));
  }

  private boolean isOfNetwork() {
    return status == 0
        && sqlstate.isEmpty()
        && FailureKind.isOfNetwork(error)
        && !FailureKind.isTimeout(error);
  }

  private boolean sharesAnswerWith(ChainLink link) {
    return link == this || (status != 0 && link.status == status);
  }

  private List<String> codesWithWrappers() {
    var all = new ArrayList<String>();
    for (ChainLink link = this; link != null; link = link.outer) {
      if (sharesAnswerWith(link)) {
        addNew(all, link.codes, MAX_CODES - 1);
      }
    }
    String type = error.getClass().getSimpleName();
    if (status != 0 && Answer.isCode(type) && !all.contains(type)) {
      all.add(type);
    }
    return all;
  }

  private @Nullable Duration retryAfterWithWrappers() {
    ChainLink timed = find(link -> sharesAnswerWith(link) && link.retryAfter != null);
    return timed == null ? null : timed.retryAfter;
  }

  private List<String> types() {
    var all = new ArrayList<String>();
    for (ChainLink link = this; link != null; link = link.outer) {
      addNew(all, ErrorTypes.of(link.error.getClass()), MAX_TYPES);
    }
    return all;
  }

  /** Returns the innermost match, from this link outwards. */
  private @Nullable ChainLink find(Predicate<ChainLink> wanted) {
    ChainLink link = this;
    while (link != null && !wanted.test(link)) {
      link = link.outer;
    }
    return link;
  }

  private static void addNew(List<String> all, List<String> names, int limit) {
    for (String name : names) {
      if (all.size() < limit && !all.contains(name)) {
        all.add(name);
      }
    }
  }
}
