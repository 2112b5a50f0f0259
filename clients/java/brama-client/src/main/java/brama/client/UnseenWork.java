package brama.client;

import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Warns once for each type of result whose end the client cannot see. */
final class UnseenWork {
  private static final int MAX_TYPES = 100;

  private final Set<String> types = ConcurrentHashMap.newKeySet();
  private final Log log;
  private final boolean warns;

  UnseenWork(Log log, boolean warns) {
    this.log = log;
    this.warns = warns;
  }

  void note(CircuitName circuit, Object result, Results kind) {
    String type = result.getClass().getName();
    if (warns && !types.contains(type) && types.size() < MAX_TYPES && types.add(type)) {
      String advice =
          kind == Results.STREAM
              ? "Read it to its end inside the guarded call"
              : "Guard a CompletionStage of its end";
      log.write(
          Level.WARNING,
          ("a call of %s returns %s, whose end the client cannot see, so its failures do not"
                  + " count. %s, or use acquire(). BRAMA_WARN_UNSEEN=false turns this warning off")
              .formatted(circuit, type, advice));
    }
  }
}
