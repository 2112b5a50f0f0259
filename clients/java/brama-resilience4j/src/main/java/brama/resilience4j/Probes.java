package brama.resilience4j;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import brama.client.Call;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * The calls that this process makes while the breaker is half-open. As in Resilience4j, each takes
 * one of the permitted places, and only a call that does not count gives its place back.
 *
 * <p>Most callers have no object for their call, and tell only its duration at the end. That gives
 * its start, and a call that began before all probes is none of them.
 */
final class Probes {
  /** The cluster's default probe_timeout. A caller that throws an Error never ends its call. */
  private static final long LIFETIME = SECONDS.toNanos(30);

  // "Siblings" in protocol.md. Those of an event loop cannot wait, so they are overdue at once.
  private static final long SIBLING_AGE = MILLISECONDS.toNanos(100);
  private static final int MAX_SIBLINGS = 8;
  private static final long LONGEST_WAIT_SECONDS = 120;

  private static final class Probe {
    final long admitted = System.nanoTime();
    final Call call;
    final CompletableFuture<Boolean> ended = new CompletableFuture<>();

    /** It is taken for a call inside or beside another probe, and has no place. */
    final boolean nested;

    /** Its caller has the call, and ends that itself. */
    boolean owned = true;

    int siblings;
    boolean hasRejectedSibling;

    Probe(Call call, boolean nested) {
      this.call = call;
      this.nested = nested;
    }
  }

  private final int places;
  private final long pause;

  /** The lifetime of a probe without a permit, which keeps no other process waiting. */
  private final long patience;

  private final List<Probe> running = new ArrayList<>();

  /** Lets the calls of a closed breaker pass without the lock. */
  private volatile boolean inUse;

  private int taken;
  private long takenAt;
  private boolean hasRejected;
  private boolean wide;

  /** A probe was cancelled after the rejection of a sibling. */
  private boolean admitsSiblings;

  /** {@code wait} is the time for which the breaker stays open. */
  Probes(CircuitBreakerConfig config, Duration wait) {
    places = config.getPermittedNumberOfCallsInHalfOpenState();
    pause = wait.toNanos();
    patience =
        Math.max(LIFETIME, Policies.bounded(config.getSlowCallDurationThreshold()).toNanos());
  }

  synchronized void add(Call call) {
    running.add(new Probe(call, false));
    inUse = true;
    taken++;
    takenAt = System.nanoTime();
  }

  synchronized boolean isIdle() {
    expire();
    return running.isEmpty();
  }

  /** Returns whether a call is rejected because probes without permits leave no place. */
  synchronized boolean isFull() {
    boolean full = taken >= places && running.stream().anyMatch(probe -> !probe.call.isProbe());
    hasRejected |= full;
    return full;
  }

  /**
   * Returns a probe without a permit, or null if Resilience4j would reject the call. After its last
   * probe, that would have closed, or else waited. If the fleet has no verdict by then, another
   * round begins.
   */
  synchronized @Nullable Call admit(boolean failing, Supplier<Call> call) {
    // Parallel calls can need more places than are left, and a rejected one cancels the others.
    if (isIdle() && (taken >= places || hasRejected) && (!failing || age(takenAt) >= pause)) {
      taken = 0;
      hasRejected = false;
    }
    if (taken >= places) {
      hasRejected = true;
      return null;
    }
    Call probe = call.get();
    add(probe);
    return probe;
  }

  /** Returns a call that has no place if its rejection would cancel a probe, and else null. */
  synchronized @Nullable Call admitSibling(Supplier<Call> call) {
    List<Probe> young = young();
    for (Probe probe : young) {
      if (admitsSiblings && probe.siblings < MAX_SIBLINGS) {
        probe.siblings++;
        Call sibling = call.get();
        running.add(new Probe(sibling, true));
        return sibling;
      }
    }
    young.forEach(probe -> probe.hasRejectedSibling = true);
    return null;
  }

  /**
   * Returns the end of the probe for which a further sibling waits, or null. It completes under a
   * lock.
   */
  synchronized @Nullable CompletableFuture<Boolean> detainSibling() {
    List<Probe> young = young();
    return admitsSiblings && !young.isEmpty()
        ? young.get(0).ended.copy().completeOnTimeout(false, LONGEST_WAIT_SECONDS, SECONDS)
        : null;
  }

  /** Notes a cancellation, and returns whether the rejection of a sibling has caused it. */
  synchronized boolean onCancelled(Call call) {
    Probe probe = find(call);
    boolean bySibling = probe != null && probe.hasRejectedSibling;
    admitsSiblings |= bySibling;
    return bySibling;
  }

  /** Returns whether the call runs, and has one of the permitted places. */
  boolean hasPlace(Call call) {
    if (!inUse) {
      return false;
    }
    synchronized (this) {
      Probe probe = find(call);
      return probe != null && !probe.nested;
    }
  }

  /** Returns whether the call runs inside or beside a probe. */
  synchronized boolean lacksPlace(Call call) {
    Probe probe = find(call);
    return probe != null && probe.nested;
  }

  /** The breaker has rejected a call inside its own probe, so it must admit such calls. */
  synchronized void widen() {
    wide = true;
  }

  /** Returns a call if it can be inside a probe, after {@link #widen}. */
  synchronized @Nullable Call admitNested(Supplier<Call> call) {
    if (isIdle() || !wide || running.stream().allMatch(probe -> probe.nested)) {
      return null;
    }
    Call inner = call.get();
    running.add(new Probe(inner, true));
    return inner;
  }

  /** Keeps a call whose caller does not. Returns false if it is no probe. */
  boolean adopt(Call call) {
    if (!inUse) {
      return false;
    }
    synchronized (this) {
      Probe probe = find(call);
      if (probe != null) {
        probe.owned = false;
      }
      return probe != null;
    }
  }

  /** Takes the last adopted probe that was admitted at least {@code nanos} ago. */
  @Nullable Call take(long nanos) {
    if (!inUse) {
      return null;
    }
    long start = System.nanoTime() - nanos;
    synchronized (this) {
      for (int index = running.size() - 1; index >= 0; index--) {
        Probe probe = running.get(index);
        if (!probe.owned && start - probe.admitted >= 0) {
          probe.owned = true;
          return probe.call;
        }
      }
      return null;
    }
  }

  /** Notes the end of a call, and returns whether it was a probe. */
  boolean end(Call call, boolean hasCounted) {
    if (!inUse) {
      return false;
    }
    synchronized (this) {
      Probe probe = find(call);
      if (probe != null) {
        running.remove(probe);
        probe.ended.complete(true);
        taken = Math.max(hasCounted || probe.nested ? taken : taken - 1, 0);
      }
      return probe != null;
    }
  }

  /** Gives up a call that is not made, or has no outcome. */
  void abandon(Call call) {
    call.forget();
    end(call, false);
  }

  /**
   * Gives up the oldest adopted probe. Its outcome, if one follows, counts without a permit.
   * Returns false if it had no place.
   */
  boolean release() {
    if (!inUse) {
      return true;
    }
    synchronized (this) {
      Probe oldest = running.stream().filter(probe -> !probe.owned).findFirst().orElse(null);
      if (oldest != null) {
        onCancelled(oldest.call);
        abandon(oldest.call);
      }
      return oldest == null || !oldest.nested;
    }
  }

  /** Begins anew, at the end of the half-open state. */
  synchronized void clear() {
    running.stream().filter(probe -> !probe.owned).forEach(probe -> probe.call.forget());
    running.forEach(probe -> probe.ended.complete(true));
    running.clear();
    taken = 0;
    hasRejected = false;
    wide = false;
    admitsSiblings = false;
    inUse = false;
  }

  private List<Probe> young() {
    return running.stream()
        .filter(probe -> !probe.nested && age(probe.admitted) < SIBLING_AGE)
        .toList();
  }

  private void expire() {
    for (Probe probe : List.copyOf(running)) {
      if (age(probe.admitted) > (probe.call.isProbe() ? LIFETIME : patience)) {
        end(probe.call, false);
        if (!probe.owned) {
          probe.call.forget();
        }
      }
    }
  }

  private @Nullable Probe find(Call call) {
    return running.stream().filter(probe -> probe.call.equals(call)).findFirst().orElse(null);
  }

  private static long age(long time) {
    return System.nanoTime() - time;
  }
}
