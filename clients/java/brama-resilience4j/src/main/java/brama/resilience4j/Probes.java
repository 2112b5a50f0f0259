package brama.resilience4j;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import brama.client.Call;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/**
 * The running probes whose callers have no object for them. Resilience4j tells only the duration of
 * a call that ends. That gives its start, and a call that began before all probes is none of them.
 */
final class Probes {
  /** The cluster's default probe_timeout. A caller that throws an Error never ends its call. */
  private static final long LIFETIME = SECONDS.toNanos(30);

  /** A little less than the time for which the client keeps a permit for the next call. */
  private static final long RARE = MILLISECONDS.toNanos(900);

  /** Has no call if it runs without a permit. */
  private record Probe(long admitted, @Nullable Call call) {}

  private final Deque<Probe> running = new ConcurrentLinkedDeque<>();
  private final AtomicReference<@Nullable Long> lastRequest = new AtomicReference<>();

  void add(@Nullable Call call) {
    expire();
    running.add(new Probe(System.nanoTime(), call));
  }

  /**
   * Notes a call of a half-open circuit that cannot wait, and returns whether it may go without a
   * permit. Each such call fetches a permit for the next one. If calls are rare, that is returned
   * before the next one comes, and the circuit would stay half-open forever.
   */
  boolean admitsRareCall(int most) {
    long now = System.nanoTime();
    Long last = lastRequest.getAndSet(now);
    expire();
    return last != null && now - last >= RARE && running.size() < most;
  }

  /** Takes the last probe that was admitted by {@code start}, a value of {@code nanoTime}. */
  @Nullable Call take(long start) {
    if (running.isEmpty()) {
      return null;
    }
    for (var probes = running.descendingIterator(); probes.hasNext(); ) {
      Probe probe = probes.next();
      if (start - probe.admitted() >= 0 && running.remove(probe)) {
        return probe.call();
      }
    }
    return null;
  }

  /** Returns the permit of the oldest probe. Its outcome, if one follows, counts without it. */
  void release() {
    giveUp(running.poll());
  }

  /** Gives all probes up, at the end of the half-open state. */
  void clear() {
    lastRequest.set(null);
    while (!running.isEmpty()) {
      release();
    }
  }

  private void expire() {
    for (Probe probe : List.copyOf(running)) {
      if (System.nanoTime() - probe.admitted() > LIFETIME && running.remove(probe)) {
        giveUp(probe);
      }
    }
  }

  private static void giveUp(@Nullable Probe probe) {
    if (probe != null && probe.call() != null) {
      probe.call().forget();
    }
  }
}
