package brama.client.internal.outcome;

import brama.client.internal.base.Checks;
import brama.client.internal.base.Throwables;
import brama.client.internal.base.Types;
import brama.client.internal.outcome.Facts.Chain;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Walks through the causes and the groups of an error, and collects the facts of each chain. No
 * method throws, whatever the methods of an error do.
 */
public final class Chains {
  private static final int MAX_MEMBERS = 8;
  private static final int MAX_ERRORS = 512;

  /** The types that have no getter to ask, no members, and no message with a special meaning. */
  private static final ClassValue<Boolean> IS_PLAIN =
      Types.cache(
          type ->
              Shapes.isBare(type)
                  && !HttpErrors.concerns(type)
                  && !Databases.IS_OF_REDIS.get(type)
                  && !ClientErrors.CAN_BE_OF.get(type)
                  && ErrorTypes.of(type).size() <= ChainLink.MAX_TYPES);

  private final List<Chain> chains = new ArrayList<>();

  /** The errors around the current one. */
  private final List<Throwable> path = new ArrayList<>();

  private int visited;
  private boolean reachedLimit;

  private Chains() {}

  public static Facts inError(Throwable error) {
    try {
      var search = new Chains();
      search.visit(error, null);
      return search.facts();
    } catch (Throwable broken) {
      return Facts.NONE;
    }
  }

  /** Returns the facts of a plain error without a cause, which needs no search, and else null. */
  static @Nullable Facts inPlainError(Throwable error) {
    try {
      if (!IS_PLAIN.get(error.getClass()) || error.getCause() != null) {
        return null;
      }
    } catch (Throwable broken) {
      return null;
    }
    List<String> types = ErrorTypes.of(error.getClass());
    boolean timeout = FailureKind.isTimeout(error);
    boolean network = !timeout && FailureKind.isOfNetwork(error);
    return new Facts(new Chain(0, List.of(), "", false, types, 0, timeout, network, null));
  }

  /**
   * Returns the facts of a response. {@code stated} is the time to retry if the response has none.
   */
  static Facts inResult(Object result, @Nullable Duration stated) {
    try {
      if (!Answer.isResponse(result)) {
        return Facts.NONE;
      }
      var answer = new Answer(result);
      Duration time = answer.retryAfter();
      return new Facts(Chain.ofResponse(answer.status(), time != null ? time : stated));
    } catch (Throwable broken) {
      return Facts.NONE;
    }
  }

  private void visit(Throwable error, @Nullable ChainLink outer) {
    if (++visited > MAX_ERRORS || path.size() >= Throwables.MAX_CAUSES) {
      reachedLimit = true;
      return;
    }
    path.add(error);
    List<Throwable> members = Groups.membersOf(error);
    if (members.isEmpty()) {
      var link = new ChainLink(error, outer);
      Throwable cause = error.getCause();
      if (cause == null || path.contains(cause)) {
        link.chains().forEach(this::add);
      } else {
        visit(cause, link);
      }
    }
    for (Throwable member : members) {
      if (!reachedLimit && !Groups.isLeftOut(member)) {
        visit(member, outer);
      }
    }
    path.remove(path.size() - 1);
  }

  private void add(Chain chain) {
    for (int index = 0; index < chains.size(); index++) {
      Chain known = chains.get(index);
      if (known.isLike(chain)) {
        chains.set(index, waitOf(chain) > waitOf(known) ? chain : known);
        return;
      }
    }
    if (chains.size() < MAX_MEMBERS) {
      chains.add(chain);
    } else {
      reachedLimit = true;
    }
  }

  private Facts facts() {
    // What the search has not seen can be a failure.
    if (reachedLimit || chains.isEmpty()) {
      chains.removeIf(Chain.NONE::isLike);
      if (chains.size() == MAX_MEMBERS) {
        chains.remove(MAX_MEMBERS - 1);
      }
      chains.add(Chain.NONE);
    }
    return new Facts(chains, null);
  }

  private static long waitOf(Chain chain) {
    Duration wait = chain.retryAfter();
    return wait == null ? 0 : Checks.nanos(wait);
  }
}
