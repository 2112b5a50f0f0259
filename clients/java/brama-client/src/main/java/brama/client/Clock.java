package brama.client;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.locks.ReentrantLock;

/**
 * The time of a client, which notices when the process stands still: "Lost time" in protocol.md.
 * All times of this package are nanoseconds since the start of this class.
 */
final class Clock {
  static final long MILLI = 1_000_000;
  static final long SECOND = 1000 * MILLI;

  /** Times from here on never come. Sums with it do not overflow. */
  static final long NEVER = Long.MAX_VALUE / 4;

  static final long TICK = 100 * MILLI;

  /** This time without a tick shows a stall. */
  static final long LATE = TICK + 250 * MILLI;

  private static final long STANDSTILL = 3 * SECOND;
  private static final int KEPT_STALLS = 64;
  private static final long START = System.nanoTime();

  private record Stall(long from, long until) {}

  /** {@link #NEVER} while nothing ticks. */
  volatile long tickedAt = NEVER;

  /** Calls and outcomes from before this time are from before a standstill. */
  volatile long resumedAt = -NEVER;

  private final List<Stall> stalls = new CopyOnWriteArrayList<>();
  private final ReentrantLock lock = new ReentrantLock();
  private final Runnable onResume;

  Clock(Runnable onResume) {
    this.onResume = onResume;
  }

  /** Returns the time, without looking for a stall. */
  static long read() {
    return System.nanoTime() - START;
  }

  /** Returns a duration of the protocol, or {@code absent}. */
  static long millis(Json json, String field, long absent) {
    return json.has(field) ? Math.min(json.integer(field, 0), NEVER / MILLI + 1) * MILLI : absent;
  }

  static long between(double from, double to, long time) {
    return (long) (ThreadLocalRandom.current().nextDouble(from, to) * (double) time);
  }

  /**
   * Returns the time. Whatever runs first after a stall notices that here, and then takes the locks
   * of gates. So the holder of a lock uses {@link #read}.
   */
  long now() {
    long now = read();
    return now - tickedAt < LATE ? now : tick();
  }

  long tick() {
    lock.lock();
    try {
      long now = read();
      if (now - tickedAt >= LATE) {
        stalls.add(new Stall(tickedAt + TICK, now));
        if (stalls.size() > KEPT_STALLS) {
          stalls.remove(0);
        }
        if (now - tickedAt - TICK >= STANDSTILL) {
          resumedAt = tickedAt + LATE;
          onResume.run();
        }
      }
      tickedAt = read();
      return now;
    } finally {
      lock.unlock();
    }
  }

  long stalledSince(long time) {
    long sum = 0;
    for (Stall stall : stalls) {
      sum += Math.max(stall.until - Math.max(stall.from, time), 0);
    }
    return sum;
  }
}
