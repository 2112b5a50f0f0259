package brama.client.internal.outcome;

import brama.client.internal.base.Log;
import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Warns when a guarded call returns unfinished work, such as a publisher or a stream. Its failure
 * would come after the call has ended, so the circuit would never see it. Each type is logged once.
 */
public final class Unseen {
  private static final int MAX_TYPES = 100;

  private final Set<String> types = ConcurrentHashMap.newKeySet();
  private final Log log;
  private final boolean warns;

  public Unseen(Log log, boolean warns) {
    this.log = log;
    this.warns = warns;
  }

  void note(Object source, Object result, Results kind) {
    if (!warns || kind == Results.STAGE || kind.isResponse()) {
      return;
    }
    String type = result.getClass().getName();
    if (!types.contains(type) && types.size() < MAX_TYPES && types.add(type)) {
      log.write(
          Level.WARNING,
          "a call of %s returns %s, %s. BRAMA_WARN_UNSEEN=false turns this warning off"
              .formatted(source, type, explain(kind)));
    }
  }

  private static String explain(Results kind) {
    String hint =
        switch (kind) {
          case STREAM -> "Guard it with stream(), read it inside the guarded call";
          case QUERY -> "Run the query inside the guarded call";
          default -> "Guard a CompletionStage of its end";
        };
    return "whose end the client cannot see, so its failures do not count. "
        + hint
        + ", or use acquire()";
  }
}
