package brama.client;

import static brama.client.Clock.MILLI;
import static brama.client.Clock.NEVER;
import static brama.client.Clock.SECOND;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.locks.ReentrantLock;

/** Notices when the process stands still: "Lost time" in protocol.md. */
final class Stalls {
  static final long TICK = 100 * MILLI;

  /** This time without a tick shows a stall. */
  static final long LATE = TICK + 250 * MILLI;

  private static final long STANDSTILL = 3 * SECOND;
  private static final int KEPT_STALLS = 64;

  private record Stall(long from, long until) {}

  /** {@link Clock#NEVER} while nothing ticks. */
  volatile long tickedAt = NEVER;

  /** Calls and outcomes from before this time are from before a standstill. */
  volatile long resumedAt = -NEVER;

  private final List<Stall> stalls = new CopyOnWriteArrayList<>();
  private final ReentrantLock lock = new ReentrantLock();
  private final Runnable onResume;

  Stalls(Runnable onResume) {
    this.onResume = onResume;
  }

  /**
   * Returns the time. Whatever runs first after a stall notices that here, and then takes the locks
   * of gates. So the holder of a lock uses {@link Clock#read}.
   */
  long now() {
    long now = Clock.read();
    return now - tickedAt < LATE ? now : tick();
  }

  long tick() {
    lock.lock();
    try {
      long now = Clock.read();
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
      tickedAt = Clock.read();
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
