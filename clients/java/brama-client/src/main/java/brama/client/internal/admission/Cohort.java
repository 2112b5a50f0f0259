package brama.client.internal.admission;

import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.LongAdder;

/**
 * Counts the running calls that began in one period of a concurrency limit. Only the last two
 * cohorts count against the limit, so a call that never ends eventually frees its slot. See "Limit"
 * in docs/internals/protocol.md.
 *
 * @param detached how many of the running calls are detached: see {@link Scope}
 */
public record Cohort(long since, LongAdder running, AtomicLong detached) {
  Cohort(long since) {
    this(since, new LongAdder(), new AtomicLong());
  }

  /** Returns the running calls without the detached ones. */
  long attached() {
    return running.sum() - detached.get();
  }

  /** Takes one detached call off the count. Returns false if there is none. */
  boolean attach() {
    return detached.getAndUpdate(count -> Math.max(count - 1, 0)) > 0;
  }
}
