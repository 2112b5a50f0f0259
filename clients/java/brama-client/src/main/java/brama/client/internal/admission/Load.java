package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static java.util.concurrent.ThreadLocalRandom.current;

import brama.client.internal.admission.view.View;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Counts the running calls of any circuit. For an adaptive one, it also measures their latency and
 * enforces the concurrency limit. The methods with a parameter {@code now} need the gate's lock,
 * and the others also run on the fast path. See "Limit" in docs/internals/protocol.md.
 */
public final class Load {
  private static final long PERIOD_WITHOUT_LIMIT = 600 * Clock.SECOND;

  /** Reading the clock is slow, so a report times this many successes, and then one in as many. */
  private static final int TIMED = 256;

  /** The cohort of the current period. {@link #old} is that of the period before. */
  private volatile Cohort young = new Cohort(-Clock.NEVER);

  private volatile Cohort old = new Cohort(-Clock.NEVER);

  /** Earlier cohorts whose calls have lost their slots, but still run. */
  private final List<Cohort> overdue = new ArrayList<>();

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

  private volatile boolean limited;
  private Json limit = Json.EMPTY;
  private long period = PERIOD_WITHOUT_LIMIT;

  private long rotatedAt;

  private double tokens = 1;

  private long filledAt;

  /** Takes the limit of a new view, or its absence. */
  void follow(View view, long now) {
    advance(now);
    limited = view.limited;
    limit = view.json.object("limit");
    long longest = Clock.millis(limit, "max_call_ms", 0);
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

  /** Returns the calls that wait for an answer, also those that have lost their slots. */
  long unanswered(long now) {
    advance(now);
    long withoutSlot = overdue.stream().mapToLong(Cohort::attached).sum();
    return Math.max(young.attached() + old.attached() + withoutSlot, 0);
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
      overdue.add(old);
      old = young;
      // If a whole further period has passed, the young cohort is too old to count as well.
      if (now - rotatedAt >= 2 * period) {
        overdue.add(old);
        old = new Cohort(now - period);
      }
      overdue.removeIf(
          each -> each.attached() <= 0 || now - each.since() >= 2 * PERIOD_WITHOUT_LIMIT);
      young = new Cohort(now);
      rotatedAt = now - (now - rotatedAt) % period;
    }
    return Math.max(young.running().sum() + old.running().sum(), 0);
  }

  /** Counts a call as running, and returns what {@link #free} needs. */
  public Cohort takeSlot() {
    Cohort cohort = young;
    cohort.running().increment();
    return cohort;
  }

  public void free(Cohort cohort) {
    if (limited) {
      rounding = current().nextDouble();
    }
    cohort.running().decrement();
  }

  /** Notes the timeout of a call, which is {@code NEVER} without one. */
  void onBegin(long limitOfCall) {
    if (limitOfCall != Clock.NEVER && limitOfCall != timeout) {
      timeout = limitOfCall;
    }
  }

  /** Returns the slot of a detached call. Its start is not exact, so both cohorts are tried. */
  @Nullable Cohort attach(long began) {
    Cohort likely = began >= young.since() ? young : old;
    Cohort other = began >= young.since() ? old : young;
    return began < old.since() ? null : likely.attach() ? likely : other.attach() ? other : null;
  }

  /** Returns whether a success on the fast path is timed. {@code draw} is random, from 0 to 1. */
  boolean wantsDuration(double draw) {
    // Any success can show that the guessed timeout is wrong.
    return timed < TIMED
        || draw < 1.0 / TIMED
        || streamLimit >= 0
        || (timedOut > 0 && timeout == 0);
  }

  void onSuccess(long duration) {
    timed = Math.min(timed + 1, TIMED);
    success = Math.max(duration, 1000);
    if (timedOut > 0 && duration > timedOut && knownTimeout() == 0) {
      timedOut = 0;
    }
    if (streamLimit >= 0) {
      streamLimit = -1;
    }
  }

  /** For the load, a stream ends with its first item, for which it had {@code limitOfItem}. */
  void onFirstItem(long duration, long limitOfItem) {
    onSuccess(duration);
    streamLimit = limitOfItem == Clock.NEVER ? 0 : limitOfItem;
  }

  void onTimeout(long duration) {
    timedOut = duration;
  }
}
