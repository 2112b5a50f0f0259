package brama.client.internal.admission.rejection;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.CircuitName;
import brama.client.internal.base.Json;
import brama.client.internal.base.Log;
import brama.client.internal.outcome.Cause;
import java.lang.System.Logger.Level;
import java.util.LinkedHashSet;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/**
 * Logs when this process starts and stops rejecting the calls of a circuit. An outage can reject
 * thousands of calls per second on hundreds of circuits, so the lines are limited. A thread may use
 * it while it holds the lock of a gate.
 */
public final class RejectionLog {
  /** The time between two pairs of lines of a circuit. */
  public static final long PERIOD = 10 * SECOND;

  /** The lines of a client in one period. Further changes are counted. */
  private static final int MAX_LINES = 20;

  /** An older failure is too unlikely to explain a rejection. */
  private static final long RECENT = 60 * SECOND;

  private record LastFailure(Cause failure, long at) {}

  public static final class Entry {
    private final CircuitName circuit;

    /** The cause of the last rejection. Null while the circuit admits all calls. */
    private volatile @Nullable RejectionKind cause;

    private volatile String explanation = "";
    private volatile @Nullable LastFailure last;

    /** Whether the log says that calls are rejected. */
    private boolean logged;

    /** Whether the log names the circuit, or only counts it. */
    private boolean named;

    private long quietUntil = -NEVER;

    public Entry(CircuitName circuit) {
      this.circuit = circuit;
    }

    public boolean rejects() {
      return cause != null;
    }

    /** Keeps a failure for the next line, because its text is in no report. */
    public void onFailure(Cause failure, long now) {
      last = new LastFailure(failure, now);
    }

    private String describeLastFailure(long now) {
      LastFailure known = last;
      String text = known == null || now - known.at > RECENT ? "" : known.failure.cleanText();
      return text.isEmpty() ? "" : ". The last failure in this process: " + text;
    }
  }

  private final Log log;

  /** The circuits that have changed, but whose line may not be written yet. */
  private final Set<Entry> waiting = new LinkedHashSet<>();

  private long periodUntil = -NEVER;

  /** How many more lines may name a circuit in this period. */
  private int linesLeft;

  private int moreRejecting;
  private int moreAdmitting;

  public RejectionLog(Log log) {
    this.log = log;
  }

  /** Takes a rejection, or a null {@code cause} for a circuit that admits all. Needs its lock. */
  public void note(Entry entry, @Nullable RejectionKind cause, String explanation, long now) {
    if (cause == entry.cause && explanation.equals(entry.explanation)) {
      return;
    }
    synchronized (this) {
      entry.cause = cause;
      entry.explanation = explanation;
      beginPeriod(now);
      if (!update(entry, now)) {
        waiting.add(entry);
      }
    }
  }

  /** Writes the lines that had to wait. */
  public synchronized void tick(long now) {
    if (moreRejecting + moreAdmitting > 0 || !waiting.isEmpty()) {
      beginPeriod(now);
      waiting.removeIf(entry -> update(entry, now));
    }
  }

  /** Returns false if the line of the entry must wait. */
  private boolean update(Entry entry, long now) {
    RejectionKind cause = entry.cause;
    if ((cause != null) == entry.logged) {
      return true;
    } else if (now < entry.quietUntil || (cause == null && entry.named && linesLeft == 0)) {
      return false;
    }
    entry.logged = cause != null;
    if (cause == null) {
      entry.quietUntil = now + PERIOD;
    } else {
      entry.named = linesLeft > 0;
    }
    if (!entry.named) {
      moreRejecting += cause == null ? 0 : 1;
      moreAdmitting += cause == null ? 1 : 0;
      return true;
    }
    linesLeft--;
    String circuit = "the circuit " + entry.circuit;
    if (cause == null) {
      log.write(Level.INFO, circuit + " admits calls again");
    } else {
      String why = entry.explanation + entry.describeLastFailure(now);
      log.write(Level.WARNING, circuit + " rejects calls (" + Json.nameOf(cause) + "): " + why);
    }
    return true;
  }

  private void beginPeriod(long now) {
    if (now < periodUntil) {
      return;
    }
    if (moreRejecting > 0) {
      log.write(Level.WARNING, moreRejecting + " more circuits reject calls");
    }
    if (moreAdmitting > 0) {
      log.write(Level.INFO, moreAdmitting + " more circuits admit calls again");
    }
    periodUntil = now + PERIOD;
    linesLeft = MAX_LINES;
    moreRejecting = 0;
    moreAdmitting = 0;
  }
}
