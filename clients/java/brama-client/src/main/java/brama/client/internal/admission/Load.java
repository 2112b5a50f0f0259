package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static java.util.concurrent.ThreadLocalRandom.current;

import brama.client.Outcome;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.outcome.Cause;
import org.jspecify.annotations.Nullable;

/**
 * Measures the concurrency and latency of an adaptive circuit's calls, and enforces its concurrency
 * limit. The methods with a parameter {@code now} need the gate's lock. The others also run on the
 * fast path. See "Limit" in docs/internals/protocol.md.
 */
public final class Load {
  private static final long PERIOD_WITHOUT_LIMIT = 600 * Clock.SECOND;

  /**
   * Reading the clock costs time. So after each report, so many successes are timed, and then one
   * in so many.
   */
  private static final int TIMED = 256;

  /** The cohort of inner calls, which do not count as running. Their duration still counts. */
  private static final Cohort SHARED_SLOT = new Cohort(Clock.NEVER);

  /** The cohort of the current period. {@link #old} is that of the period before. */
  private volatile Cohort young = new Cohort(-Clock.NEVER);

  private volatile Cohort old = new Cohort(-Clock.NEVER);

  /** A random number from 0 to 1 that is added to the number of slots before rounding down. */
  private volatile double rounding = current().nextDouble();

  /** The duration of the last success. */
  private volatile long success;

  /** The timeout of the last call that had one, or 0. */
  private volatile long timeout;

  /**
   * If the last answer was the first item of a stream: the limit that applied to it, or 0 for none.
   * It replaces {@link #timeout}, which not every stream obeys. Otherwise -1.
   */
  private volatile long streamLimit = -1;

  /** The duration of the last call that timed out, or 0. It is the guess for the timeout. */
  private volatile long timedOut;

  /** The successes timed since the last report. A lost update only causes one more measurement. */
  private int timed;

  private Json limit = Json.EMPTY;
  private long period = PERIOD_WITHOUT_LIMIT;

  private long rotatedAt;

  private double tokens = 1;

  private long filledAt;

  /** Takes the limit of a new view. {@code next} is empty if the view has no limit. */
  void follow(Json next, long now) {
    advance(now);
    limit = next;
    long longest = Clock.millis(next, "max_call_ms", 0);
    period = longest > 0 ? longest : PERIOD_WITHOUT_LIMIT;
    rotatedAt = Math.max(rotatedAt, now - period); // A shorter period must not forget young calls.
  }

  /** Makes the three checks of the limit. A call that passes takes a token. */
  boolean admits(long now) {
    boolean hasSlot = advance(now) < Math.max(1, (long) (limit.number("running", 0) + rounding));
    boolean passes = current().nextDouble() < limit.number("share", 0) && hasSlot && tokens >= 1;
    tokens -= passes ? 1 : 0;
    return passes;
  }

  /** {@code share} is that of sampling, and not that of the limit. */
  public Json state(double share, long now) {
    timed = 0;
    long known = knownTimeout();
    return Json.of("running", advance(now), "share", share)
        .put("success_us", Math.min(success / 1000, Integer.MAX_VALUE))
        .put("timeout_ms", Math.min((known > 0 ? known : timedOut) / MILLI, Integer.MAX_VALUE));
  }

  private long knownTimeout() {
    long ofStream = streamLimit;
    return ofStream >= 0 ? ofStream : timeout;
  }

  /** Fills the bucket, and begins a cohort if the period is over. Returns the running calls. */
  private long advance(long now) {
    double rate = limit.number("rate", 0);
    double gained = rate * (double) Math.max(now - filledAt, 0) / Clock.SECOND;
    // The bucket holds at most two tokens plus the gain of half a second, which bounds a burst.
    tokens = rate > 0 ? Math.min(2 + rate / 2, tokens + gained) : 1;
    filledAt = Math.max(now, filledAt);
    if (now - rotatedAt >= period) {
      // If a whole further period has passed, the young cohort is too old to count as well.
      old = now - rotatedAt < 2 * period ? young : new Cohort(now - period);
      young = new Cohort(now);
      rotatedAt = now - (now - rotatedAt) % period;
    }
    return Math.max(young.running().sum() + old.running().sum(), 0);
  }

  /** Counts an admitted call as running. {@code limitOfCall} is its timeout, or {@code NEVER}. */
  public void begin(CallState ticket, long limitOfCall, @Nullable CallState outer) {
    if (ticket.gate().report.load()) {
      boolean isInner = outer != null && outer.sharesSlot();
      ticket.slotOwner = isInner ? outer : null;
      ticket.cohort = isInner ? SHARED_SLOT : young;
      if (!isInner) {
        ticket.cohort.running().increment();
      }
      if (limitOfCall != Clock.NEVER && limitOfCall != timeout) {
        timeout = limitOfCall;
      }
    }
  }

  /**
   * Gives a past call the slot of a detached one. Its start is not exact, so both cohorts are
   * tried.
   */
  public void resume(CallState ticket) {
    if (ticket.gate().report.load() && ticket.began >= old.since()) {
      Cohort likely = ticket.began >= young.since() ? young : old;
      Cohort other = ticket.began >= young.since() ? old : young;
      ticket.cohort = likely.attach() ? likely : other.attach() ? other : null;
    }
  }

  /** For the load, a stream ends with its first item, for which it had {@code limitOfItem}. */
  void onFirstItem(CallState ticket, long limitOfItem) {
    end(ticket, Outcome.SUCCESS, null);
    ticket.cohort = null;
    streamLimit = limitOfItem == Clock.NEVER ? 0 : limitOfItem;
  }

  /** Frees the slot of a call, and notes the duration of a success or a timeout. */
  void end(CallState ticket, Outcome outcome, @Nullable Cause failure) {
    if (ticket.cohort != null && !ticket.cohort.isShared()) {
      // A slot is free again, so round the number of slots anew.
      if (ticket.gate().view.limited) {
        rounding = current().nextDouble();
      }
      ticket.cohort.running().decrement();
    } else if (!ticket.gate().report.load()) {
      return; // The node does not ask for the load, so it needs no duration.
    }
    // A success that takes longer than the guessed timeout shows that the guess is wrong. So each
    // success is measured while there is a guess.
    boolean guesses = timedOut > 0 && knownTimeout() == 0;
    if (streamLimit >= 0 && outcome == Outcome.SUCCESS) {
      streamLimit = -1;
    }
    if (outcome == Outcome.SUCCESS
        && ticket.clientError == 0
        && (timed < TIMED || guesses || current().nextInt(TIMED) == 0)) {
      timed = Math.min(timed + 1, TIMED);
      long took = Math.max(ticket.duration(Clock.read()), 1000);
      success = took;
      if (guesses && took > timedOut) {
        timedOut = 0;
      }
    } else if (failure != null && failure.isTimeout()) {
      timedOut = ticket.duration(Clock.read());
    }
  }
}
