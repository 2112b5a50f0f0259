package brama.resilience4j;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import brama.client.Call;
import brama.client.internal.admission.rejection.Siblings;
import brama.resilience4j.Decision.Wait;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.LongSupplier;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * The calls that this process makes while the breaker is half-open. As in Resilience4j, each takes
 * one of the permitted slots, and only a call that does not count gives its slot back.
 *
 * <p>Most callers have no object for their call, and tell only its duration at the end. That gives
 * its start, and a call that began before all probes is none of them.
 */
final class Probes {
  /** The cluster's default probe_timeout. A caller that throws an Error never ends its call. */
  private static final long LIFETIME = SECONDS.toNanos(30);

  // These constants bound the wait of a sibling: "Probes" in protocol.md.
  private static final long OVERDUE_AFTER = SECONDS.toNanos(30);
  private static final long LONGEST_WAIT = SECONDS.toNanos(120);

  private static final class Probe {
    final long admitted;
    final Thread thread = Thread.currentThread();
    final Call call;
    final CompletableFuture<Boolean> ended = new CompletableFuture<>();

    /** Null if the probe is taken for a call inside or beside another probe, and so has no slot. */
    final Siblings.@Nullable OfProbe siblings;

    /** Whether the probe's caller has the call, and ends that itself. */
    boolean owned = true;

    Probe(Call call, Siblings.@Nullable OfProbe siblings, long admitted) {
      this.admitted = admitted;
      this.call = call;
      this.siblings = siblings;
    }

    boolean hasSlot() {
      return siblings != null;
    }
  }

  private final int slots;
  private final long pause;
  private final LongSupplier nanoTime;

  /** The lifetime of a probe without a permit, which keeps no other process waiting. */
  private final long lifetimeWithoutPermit;

  private final List<Probe> running = new ArrayList<>();
  private final Siblings rule = new Siblings();

  /** Lets the calls of a closed breaker pass without the lock. */
  private volatile boolean inUse;

  private int taken;
  private long takenAt;
  private boolean hasRejected;
  private boolean wide;

  /** A token for the current half-open state. */
  private Object period = new Object();

  /** {@code wait} is the time for which the breaker stays open. */
  Probes(CircuitBreakerConfig config, Duration wait, LongSupplier nanoTime) {
    this.nanoTime = nanoTime;
    slots = config.getPermittedNumberOfCallsInHalfOpenState();
    pause = wait.toNanos();
    lifetimeWithoutPermit =
        Math.max(LIFETIME, Policies.bounded(config.getSlowCallDurationThreshold()).toNanos());
  }

  synchronized void add(Call call, boolean hasWaited) {
    running.add(new Probe(call, rule.onProbe(period, hasWaited), nanoTime.getAsLong()));
    inUse = true;
    taken++;
    takenAt = nanoTime.getAsLong();
  }

  synchronized boolean isIdle() {
    expire();
    return running.isEmpty();
  }

  /** Returns whether a call is rejected because probes without permits leave no slot. */
  synchronized boolean isFull() {
    boolean full = taken >= slots && running.stream().anyMatch(probe -> !probe.call.isProbe());
    hasRejected |= full;
    return full;
  }

  /**
   * Returns a probe without a permit, or null if Resilience4j would reject the call. After its last
   * probe, that would have closed, or else waited. If the fleet has no verdict by then, another
   * round begins.
   */
  synchronized @Nullable Call admit(boolean failing, Supplier<Call> call) {
    // Parallel calls can need more slots than are left, and a rejected one cancels the others.
    if (isIdle() && (taken >= slots || hasRejected) && (!failing || age(takenAt) >= pause)) {
      taken = 0;
      hasRejected = false;
    }
    if (taken >= slots) {
      hasRejected = true;
      return null;
    }
    Call probe = call.get();
    add(probe, false);
    return probe;
  }

  /**
   * Decides about a call for which no slot is left. If its rejection would cancel a probe, it
   * waits, or passes when it is overdue. {@code last} is its previous wait.
   */
  synchronized Decision decideSibling(@Nullable Wait last, boolean canWait, Supplier<Call> call) {
    long now = nanoTime.getAsLong();
    long askedAt = last == null ? now : last.askedAt();
    long waited = now - askedAt;
    boolean overdue = !canWait || waited >= OVERDUE_AFTER || canBeInsideProbe();
    var unprotected = new ArrayList<Siblings.OfProbe>();
    Probe awaited = null;
    for (Probe probe : running) {
      if (probe.siblings == null || askedAt - probe.admitted >= Siblings.SIBLING_AGE) {
        continue;
      }
      if (!probe.siblings.mustWait()) {
        unprotected.add(probe.siblings);
      } else if (overdue && probe.siblings.tryPass()) {
        return new Decision(true, addWithoutPlace(call.get()));
      } else if (awaited == null) {
        awaited = probe;
      }
    }
    if (awaited != null && canWait && waited < LONGEST_WAIT) {
      long left = (overdue ? LONGEST_WAIT : OVERDUE_AFTER) - waited;
      var end = awaited.ended.copy().completeOnTimeout(false, left, NANOSECONDS);
      return new Decision(false, null, new Wait(askedAt, end));
    } else if (last == null) {
      unprotected.forEach(siblings -> siblings.onRejected(now));
    }
    return Decision.REJECTED;
  }

  /** Notes a cancellation, and returns whether the rejection of a sibling has caused it. */
  synchronized boolean onCancelled(Call call) {
    Probe probe = find(call);
    return probe != null
        && probe.siblings != null
        && probe.siblings.onProbeCancelled(nanoTime.getAsLong());
  }

  /** Notes a success or a failure, before that changes the state. */
  synchronized void onCounted(Call call, boolean succeeded) {
    Probe probe = find(call);
    if (probe != null && probe.siblings != null) {
      probe.siblings.onProbeCounted(succeeded);
    }
  }

  synchronized void onClosed() {
    rule.onClosed();
  }

  /** Returns whether the call runs, and has one of the permitted slots. */
  boolean hasSlot(Call call) {
    if (!inUse) {
      return false;
    }
    synchronized (this) {
      Probe probe = find(call);
      return probe != null && probe.hasSlot();
    }
  }

  /** Returns whether the call runs inside or beside a probe. */
  synchronized boolean lacksSlot(Call call) {
    Probe probe = find(call);
    return probe != null && !probe.hasSlot();
  }

  /** The breaker has rejected a call inside its own probe, so it must admit such calls. */
  synchronized void widen() {
    wide = true;
  }

  /** Returns a call if it can be inside a probe, after {@link #widen}. */
  synchronized @Nullable Call admitNested(Supplier<Call> call) {
    if (isIdle() || !wide || running.stream().noneMatch(Probe::hasSlot)) {
      return null;
    }
    return addWithoutPlace(call.get());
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
    long start = nanoTime.getAsLong() - nanos;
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
        taken = Math.max(hasCounted || !probe.hasSlot() ? taken : taken - 1, 0);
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
   * Returns false if it had no slot.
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
      return oldest == null || oldest.hasSlot();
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
    period = new Object();
    inUse = false;
  }

  private Call addWithoutPlace(Call call) {
    running.add(new Probe(call, null, nanoTime.getAsLong()));
    return call;
  }

  /** A call inside a probe would wait for itself. */
  private boolean canBeInsideProbe() {
    return wide || running.stream().anyMatch(probe -> probe.thread.equals(Thread.currentThread()));
  }

  private void expire() {
    for (Probe probe : List.copyOf(running)) {
      if (age(probe.admitted) > (probe.call.isProbe() ? LIFETIME : lifetimeWithoutPermit)) {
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

  private long age(long time) {
    return nanoTime.getAsLong() - time;
  }
}
