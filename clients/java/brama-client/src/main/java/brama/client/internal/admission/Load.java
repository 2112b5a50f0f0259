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
 * Counts the running calls, and applies the limit: "Limit" in protocol.md. The methods that take
 * the time need the gate's lock.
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
  private volatile long success;
  private volatile long timeout;
  private volatile long timedOut;
  private int timed; // A lost update only times one more call.
  private Json limit = Json.EMPTY;
  private long period = PERIOD_WITHOUT_LIMIT;
  private long rotatedAt;
  private double tokens = 1;
  private long filledAt;

  void follow(Json next, long now) {
    advance(now);
    limit = next;
    long longest = Clock.millis(next, "max_call_ms", 0);
    period = longest > 0 ? longest : PERIOD_WITHOUT_LIMIT;
    rotatedAt = Math.max(rotatedAt, now - period); // A shorter period must not forget young calls.
  }

  /** Takes a token if the call passes. */
  boolean admits(long now) {
    boolean hasSlot = advance(now) < Math.max(1, (long) (limit.number("running", 0) + rounding));
    boolean passes = current().nextDouble() < limit.number("share", 0) && hasSlot && tokens >= 1;
    tokens -= passes ? 1 : 0;
    return passes;
  }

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

  /** Gives a past call the slot of a detached one. The start of a past call is not exact. */
  public Ticket resume(Ticket ticket) {
    if (ticket.gate.report.load() && ticket.began >= old.since) {
      Cohort likely = ticket.began >= young.since ? young : old;
      Cohort other = ticket.began >= young.since ? old : young;
      ticket.cohort = likely.attach() ? likely : other.attach() ? other : null;
    }
    return ticket;
  }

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
