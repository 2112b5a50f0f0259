package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static java.util.concurrent.ThreadLocalRandom.current;

import brama.client.Outcome;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.outcome.Cause;
import org.jspecify.annotations.Nullable;

/**
 * Counts the running calls of an adaptive circuit, and applies its limit. The methods with a
 * parameter {@code now} need the lock of the circuit's {@link Gate}, the object that admits its
 * calls.
 *
 * <p>An overloaded dependency recovers only if fewer calls run at a time. So the cluster can give
 * each client of an adaptive circuit a <i>limit</i>. The limit is a part of the circuit's
 * <i>view</i>, the message in which a node tells the client what to do.
 *
 * <p>To find that limit, the cluster needs each client's <i>load</i>: how many calls run, how long
 * the last success took, and which timeout calls have. If the program has set no timeout, the
 * client guesses one: the duration of the last call that timed out.
 *
 * <p>A limit has three fields, and a call must pass a check for each:
 *
 * <ul>
 *   <li>{@code share}: the call passes with this probability.
 *   <li>{@code running}: the number of <i>slots</i>. Each running call takes one, and a new call
 *       needs a free one. A fraction is rounded at random: 2.4 gives 3 slots with a probability of
 *       0.4, and otherwise 2. The client rounds anew only when a call ends. Otherwise a rejected
 *       caller could ask again until it is lucky.
 *   <li>{@code rate}: the call takes a token from a bucket that gains so many tokens a second. A
 *       rate of 0 turns this check off.
 * </ul>
 *
 * <p>A call that never ends must not keep its slot for ever. So time is divided into
 * <i>periods</i>, whose length the limit states. The calls that began in one period form a
 * <i>cohort</i>, and only the last two cohorts count as running. A call therefore loses its slot
 * after one to two periods: with a period of 2 s, after 2 to 4 s.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>ticket: the object that stands for an admitted call until the call ends.
 *   <li>past call: a call of which the client learns only after its end, with its duration. The
 *       adapter for Resilience4j counts calls in this way.
 *   <li>detached call: a call whose ticket an adapter has given up while the work goes on. The call
 *       keeps its slot until the adapter tells its end as a past call.
 * </ul>
 *
 * <p>See "Limit" in docs/internals/protocol.md.
 */
public final class Load {
  private static final long PERIOD_WITHOUT_LIMIT = 600 * Clock.SECOND;

  /**
   * Reading the clock costs time. So after each report to the cluster, the client measures the
   * duration of only the first 256 successes, and then of a random one in 256.
   */
  private static final int TIMED = 256;

  /**
   * The marker for a call that is made inside another call of the same circuit. It uses the slot of
   * that outer call, so it does not count as running. Its duration still counts.
   */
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

  /** The duration of the last call that timed out, or 0. It is the guess for the timeout. */
  private volatile long timedOut;

  /**
   * How many successes were measured since the last report. Threads write this without a lock: a
   * lost update only causes one more measurement.
   */
  private int timed;

  private Json limit = Json.EMPTY;
  private long period = PERIOD_WITHOUT_LIMIT;

  /** When the current period has begun. */
  private long rotatedAt;

  private double tokens = 1;

  /** When the bucket last gained its tokens. */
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

  /**
   * Returns the load, for a report to the cluster.
   *
   * @param share the fraction of its successes that the client reports at once. The cluster gets it
   *     with the load. It is unrelated to the limit's field of the same name
   */
  public Json state(double share, long now) {
    timed = 0;
    return Json.of("running", advance(now), "share", share)
        .put("success_us", Math.min(success / 1000, Integer.MAX_VALUE))
        .put("timeout_ms", Math.min((timeout > 0 ? timeout : timedOut) / MILLI, Integer.MAX_VALUE));
  }

  /**
   * Adds the tokens that the bucket has gained, and begins a new cohort if the period is over.
   * Returns the number of running calls.
   */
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

  /**
   * Counts an admitted call as running, if the node asks for the load. A call that shares the slot
   * of its outer call is not counted.
   *
   * @param limitOfCall the timeout of the call, or {@code NEVER}
   * @param outer the running call of the same circuit inside which this call is made, if any
   */
  public void begin(CallState ticket, long limitOfCall, @Nullable CallState outer) {
    if (ticket.gate().report.load()) {
      // The outer call lends its slot only until the circuit's state changes, or until too many
      // calls inside it have failed.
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
   * Gives a past call the slot of a detached call, so that the end of the past call frees that
   * slot. The start of a past call is computed from its duration, and is not exact. So if the
   * likely cohort has no detached call, this tries the other one.
   */
  public void resume(CallState ticket) {
    if (ticket.gate().report.load() && ticket.began >= old.since()) {
      Cohort likely = ticket.began >= young.since() ? young : old;
      Cohort other = ticket.began >= young.since() ? old : young;
      // `attach` takes one detached call from a cohort. If neither has one, the call frees no slot.
      ticket.cohort = likely.attach() ? likely : other.attach() ? other : null;
    }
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
    boolean guesses = timedOut > 0 && timeout == 0;
    if (outcome == Outcome.SUCCESS && (timed < TIMED || guesses || current().nextInt(TIMED) == 0)) {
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
