package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static java.util.concurrent.ThreadLocalRandom.current;

import brama.client.Outcome;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.outcome.Cause;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.LongAdder;
import org.jspecify.annotations.Nullable;

/**
 * Counts the running calls of an adaptive circuit, and applies its limit. The methods that take the
 * time need the lock of the circuit's {@link Gate}.
 *
 * <p>An overloaded dependency recovers only if fewer calls run at a time. So the cluster can give
 * each client of an adaptive circuit a <i>limit</i>, as a part of the circuit's <i>view</i> (what a
 * node tells the client to do). To find that limit, the cluster needs each client's <i>load</i>:
 * how many calls run, how long the last success took, and which timeout calls have. If no call
 * states a timeout, the duration of the last call that timed out serves as a guess.
 *
 * <p>A call must pass three checks of the limit:
 *
 * <ul>
 *   <li>{@code share}: it passes with this probability.
 *   <li>{@code running}: it needs a free <i>slot</i>, and each running call takes one. A limit of
 *       2.4 gives 3 slots with a probability of 0.4, and otherwise 2. That rounding is drawn again
 *       when a call ends, so that asking again gains nothing.
 *   <li>{@code rate}: it takes a token from a bucket that gains so many tokens a second. A rate of
 *       0 turns this check off.
 * </ul>
 *
 * <p>A call that never ends must not keep its slot. So calls are counted in <i>cohorts</i>, by the
 * period in which they began, and only the last two cohorts count. With a period of 2 s, such a
 * call is forgotten after 2 to 4 s.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>ticket: an admitted call, with what is needed to count its end.
 *   <li>past call: a call that an adapter, such as that for Resilience4j, reports only after its
 *       end.
 *   <li>detached call: a call whose ticket was given up while its work goes on. It keeps its slot
 *       until its end is reported as a past call.
 * </ul>
 *
 * <p>See "Limit" in docs/internals/protocol.md.
 */
public final class Load {
  private static final long PERIOD_WITHOUT_LIMIT = 600 * Clock.SECOND;

  /** So many successes of each report are timed. After them, one in so many is timed. */
  private static final int TIMED = 256;

  /** The calls that began in one period. Those that never end are forgotten with it. */
  record Cohort(long since, LongAdder running, AtomicLong detached) {
    Cohort(long since) {
      this(since, new LongAdder(), new AtomicLong());
    }

    boolean isShared() {
      return since == Clock.NEVER;
    }

    boolean attach() {
      return detached.getAndUpdate(count -> Math.max(count - 1, 0)) > 0;
    }
  }

  /** The cohort of a call inside another one. Such a call is timed, but not counted as running. */
  private static final Cohort SHARED_SLOT = new Cohort(Clock.NEVER);

  private volatile Cohort young = new Cohort(-Clock.NEVER);
  private volatile Cohort old = new Cohort(-Clock.NEVER);
  private volatile double rounding = current().nextDouble();

  /** The duration of the last success. */
  private volatile long success;

  /** The time limit of the last call that had one, or 0. */
  private volatile long timeout;

  /** The duration of the last call that timed out, which is the guess for the time limit. */
  private volatile long timedOut;

  private int timed; // A lost update only times one more call.
  private Json limit = Json.EMPTY;
  private long period = PERIOD_WITHOUT_LIMIT;
  private long rotatedAt;
  private double tokens = 1;
  private long filledAt;

  /** Applies the limit of a new view, which is empty if there is none. */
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

  /** Returns the load for a report, with the share of successes that the client samples. */
  public Json state(double share, long now) {
    timed = 0;
    return Json.of("running", advance(now), "share", share)
        .put("success_us", Math.min(success / 1000, Integer.MAX_VALUE))
        .put("timeout_ms", Math.min((timeout > 0 ? timeout : timedOut) / MILLI, Integer.MAX_VALUE));
  }

  /** Refills the tokens, rotates the cohorts, and returns the number of running calls. */
  private long advance(long now) {
    double rate = limit.number("rate", 0);
    double gained = rate * (double) Math.max(now - filledAt, 0) / Clock.SECOND;
    tokens = rate > 0 ? Math.min(2 + rate / 2, tokens + gained) : 1;
    filledAt = Math.max(now, filledAt);
    if (now - rotatedAt >= period) {
      old = now - rotatedAt < 2 * period ? young : new Cohort(now - period);
      young = new Cohort(now);
      rotatedAt = now - (now - rotatedAt) % period;
    }
    return Math.max(young.running.sum() + old.running.sum(), 0);
  }

  /** Counts an admitted call as running, unless it shares the slot of the call around it. */
  public void begin(Ticket ticket, long limitOfCall, @Nullable Ticket outer) {
    if (ticket.gate.report.load()) {
      boolean isInner = outer != null && outer.sharesSlot();
      ticket.slotOwner = isInner ? outer : null;
      ticket.cohort = isInner ? SHARED_SLOT : young;
      if (!isInner) {
        ticket.cohort.running.increment();
      }
      if (limitOfCall != Clock.NEVER && limitOfCall != timeout) {
        timeout = limitOfCall;
      }
    }
  }

  /**
   * Gives a past call the slot of a detached one, so that its end frees that slot. The start of a
   * past call is not exact, so this tries both cohorts.
   */
  public Ticket resume(Ticket ticket) {
    if (ticket.gate.report.load() && ticket.began >= old.since) {
      Cohort likely = ticket.began >= young.since ? young : old;
      Cohort other = ticket.began >= young.since ? old : young;
      ticket.cohort = likely.attach() ? likely : other.attach() ? other : null;
    }
    return ticket;
  }

  /** Frees the slot of a call, and notes the duration of a success or a timeout. */
  void end(Ticket ticket, Outcome outcome, @Nullable Cause failure) {
    if (ticket.cohort != null && !ticket.cohort.isShared()) {
      if (ticket.gate.view.limited) {
        rounding = current().nextDouble();
      }
      ticket.cohort.running.decrement();
    } else if (!ticket.gate.report.load()) {
      return; // Otherwise the time of a past call counts, also if it has no slot.
    }
    // Any success can refute a guessed timeout.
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
