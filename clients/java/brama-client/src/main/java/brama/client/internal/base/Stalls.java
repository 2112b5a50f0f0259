package brama.client.internal.base;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/**
 * Detects process pauses, such as a long garbage collection or a suspended VM, by a timer that
 * fires late. Timeouts during a pause are not the dependency's fault, and must not open the circuit
 * for the whole fleet. See "Lost time" in protocol.md.
 */
public final class Stalls {
  public static final long TICK = 100 * MILLI;

  /** A pause of this length between two ticks is a stall. */
  public static final long LATE = TICK + 250 * MILLI;

  private static final long STANDSTILL = 3 * SECOND;
  private static final int KEPT_STALLS = 64;

  private record Stall(long from, long until) {}

  /** The time of the last tick, or {@link Clock#NEVER} while nothing ticks. */
  public volatile long tickedAt = NEVER;

  /** The time of the last standstill. Earlier calls and outcomes are old. */
  public volatile long resumedAt = -NEVER;

  /** A test turns this off, so that a busy machine changes no outcome. */
  public volatile boolean enabled = true;

  private final List<Stall> stalls = new CopyOnWriteArrayList<>();
  private final Runnable onResume;

  public Stalls(Runnable onResume) {
    this.onResume = onResume;
  }

  /**
   * Returns the time. Whatever runs first after a stall notices that here, and then takes the locks
   * of gates. So the holder of a lock uses {@link Clock#read}.
   */
  public long now() {
    long now = Clock.read();
    return now - tickedAt < LATE ? now : tick();
  }

  public synchronized long tick() {
    long now = Clock.read();
    if (enabled && now - tickedAt >= LATE) {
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
  }

  public long stalledSince(long time) {
    long sum = 0;
    for (Stall stall : stalls) {
      sum += Math.max(stall.until - Math.max(stall.from, time), 0);
    }
    return sum;
  }
}
