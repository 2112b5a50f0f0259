package brama.client.internal.admission;

import brama.client.internal.admission.view.Origin;
import java.util.concurrent.atomic.AtomicIntegerFieldUpdater;
import org.jspecify.annotations.Nullable;

/** What the parts of a gate know about an admitted call. Times are in nanoseconds. */
public abstract class CallState {
  // SLOW is a call that still runs, and has been counted as slow. STREAMING has had an item.
  static final int RUNNING = 0;
  static final int SLOW = 1;
  static final int STREAMING = 2;
  static final int ENDED = 3;

  private static final int MAX_INNER_FAILURES = 3;

  private static final AtomicIntegerFieldUpdater<CallState> PHASE =
      AtomicIntegerFieldUpdater.newUpdater(CallState.class, "phase");

  final Origin origin;
  public final long began;

  /** The duration after which the call is slow, or 0 if the policy counts no slow calls. */
  final long slow;

  // `Decide` sets the next fields before the program gets the ticket.
  public String permit = "";
  public boolean probe;

  /** Whether this is an overdue sibling. Its inner calls pass, or it would cancel the probe. */
  boolean overdue;

  /** How long the call has waited for its admission. */
  long waited;

  /** Whether the call was admitted while the cluster blocked most calls. */
  boolean duringOutage;

  /** The span of OpenTelemetry that was current at the admission. */
  public @Nullable Object span;

  /** Null until the first item. */
  volatile Streams.@Nullable Progress stream;

  /** Null unless the call has a slot of its own. */
  @Nullable Cohort cohort;

  /** The outer call whose slot this call shares. */
  @Nullable CallState slotOwner;

  /** Whether this is a past call that can be an inner one, of a call on another thread. */
  boolean isStray;

  // Only probes use the next fields: their half-open period, and the thread that has begun them.
  @Nullable Object period;
  public volatile @Nullable Thread acquirer;

  /** Whether the thread that has begun this probe has thrown a rejection of the same circuit. */
  volatile boolean sawRejection;

  public boolean cancelled;

  /** Whether its caller has given up on the call, and no drop limit judges that. */
  boolean abandoned;

  /** The status of a response from 400 to 499 that counts as a success, or 0. */
  short clientError;

  /** The duration that the program has stated, or -1. */
  long stated = -1;

  /** How long the reader of a body took to begin reading, which is no part of the duration. */
  int readerMicros;

  private volatile int phase;

  /** Writing needs the gate's lock. The lane can read an old count, but all its calls pass. */
  private byte innerFailures;

  CallState(Origin origin, long began, long slow) {
    this.origin = origin;
    this.began = began;
    this.slow = slow;
  }

  /** A second field for the gate would enlarge each ticket. */
  abstract GateState gate();

  public boolean isRunning() {
    return phase != ENDED;
  }

  public boolean hasItems() {
    return stream != null;
  }

  /**
   * Returns whether an inner call may use this call's slot. An outer call can last for hours, and
   * must not turn the guard off for so long.
   */
  boolean sharesSlot() {
    boolean works =
        gate().view.down
            ? innerFailures == 0 && gate().strayFailedAt < began
            : innerFailures < MAX_INNER_FAILURES;
    return probe || (works && stream == null && origin.equals(gate().origin()));
  }

  /** Tells this call's failure to the call around it. Needs the gate's lock. */
  void onFailed(long now) {
    if (slotOwner != null && slotOwner.innerFailures < MAX_INNER_FAILURES) {
      slotOwner.innerFailures++;
    } else if (isStray) {
      gate().strayFailedAt = now;
    }
  }

  long duration(long now) {
    return stated >= 0 ? stated : Math.max(now - began - readerMicros * 1000L, 0);
  }

  /** Returns whether the call is slow, without the time that the process has stalled. */
  boolean isSlow(long now) {
    return slow > 0
        && duration(now) >= slow
        && duration(now) - gate().context.stalls.stalledSince(began) >= slow;
  }

  /** Marks the call as slow. Returns false if it has ended, or was slow already. */
  boolean becomeSlow() {
    return PHASE.compareAndSet(this, RUNNING, SLOW);
  }

  /** Marks the call as a stream, unless it has ended. Returns the phase that it had. */
  int becomeStream() {
    return PHASE.getAndUpdate(this, was -> was == ENDED ? ENDED : STREAMING);
  }

  /** Returns the phase that the call had. */
  int becomeEnded() {
    return PHASE.getAndSet(this, ENDED);
  }
}
