package brama.client.internal.admission;

import brama.client.internal.base.Clock;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.LongAdder;

/**
 * The calls that began in one period.
 *
 * @param since when the cohort was begun
 * @param running how many of its calls still run
 * @param detached how many of those running calls are detached
 */
record Cohort(long since, LongAdder running, AtomicLong detached) {
  Cohort(long since) {
    this(since, new LongAdder(), new AtomicLong());
  }

  /** Returns whether this is the marker for calls that have no slot of their own. */
  boolean isShared() {
    return since == Clock.NEVER;
  }

  /** Takes one detached call off the count. Returns false if there is none. */
  boolean attach() {
    return detached.getAndUpdate(count -> Math.max(count - 1, 0)) > 0;
  }
}
