package brama.client.internal.admission;

import brama.client.internal.admission.view.Origin;
import java.util.concurrent.atomic.AtomicIntegerFieldUpdater;
import org.jspecify.annotations.Nullable;

/** What the parts of a gate know about an admitted call. */
public abstract class CallState {
  // The values of `phase`. SLOW is a call that still runs, and has been counted as slow.
  static final int RUNNING = 0;
  static final int SLOW = 1;
  static final int ENDED = 2;

  static final int NO_CELL = -1;

  /** After so many failed inner calls, a call no longer shares its slot. */
  private static final int MAX_INNER_FAILURES = 3;

  private static final AtomicIntegerFieldUpdater<CallState> PHASE =
      AtomicIntegerFieldUpdater.newUpdater(CallState.class, "phase");

  final Origin origin;
  public final long began;

  /** The duration after which the call is slow, or 0 if the policy counts no slow calls. */
  public final long slow;

  // `Decide` sets the next fields before the program gets the ticket. `permit` is the id of the
  // call's permit, or "" without one.
  public String permit = "";
  public boolean probe;

  /**
   * Whether the call was admitted as an overdue sibling. Its inner calls then pass too. Their
   * rejection would make this call fail, and the program would then cancel the probe beside it.
   */
  boolean overdue;

  /** How long the call has waited for its admission. */
  long waited;

  /** The counter in which the call counts as running, or null. */
  @Nullable Cohort cohort;

  /** The outer call whose slot this call shares. */
  public @Nullable CallState slotOwner;

  /**
   * Whether this is a past call whose end was told on a thread that runs no call of this circuit.
   * It may still be an inner call whose outer call runs on another thread.
   */
  public boolean isStray;

  // Only probes use the next fields. `period` is a marker of the half-open period in which the
  // probe began, and `acquirer` is the thread that has begun the probe.
  @Nullable Object period;
  public volatile @Nullable Thread acquirer;

  /** Whether the thread that has begun this probe has thrown a rejection of the same circuit. */
  volatile boolean sawRejection;

  public boolean cancelled;

  /**
   * Where {@link RunningCalls} stores this call, to see when it becomes slow. The type is short
   * because an int would enlarge each ticket.
   */
  short cell = NO_CELL;

  /** The duration that the program has stated with {@code took}, or -1. */
  long stated = -1;

  private volatile int phase;

  /**
   * How many inner calls have failed. Writing needs the gate's lock. A call on the lane reads this
   * without the lock, and can get an old count. That is harmless, because the lane is open only
   * while all calls pass.
   */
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

  boolean hasOwnSlot() {
    return cohort != null && !cohort.isShared();
  }

  /**
   * Returns whether an inner call may use this call's slot, and so pass without a check. Otherwise
   * an outer call could take the only slot, and then fail for lack of a second one.
   *
   * <p>But an outer call can last for hours, and must not turn the guard off for so long. So the
   * sharing ends when the generation changes, or after 3 failed inner calls. During a stop, one
   * failure ends it, even that of a call that only may be an inner one ({@link #isStray}). A probe
   * always shares its slot.
   */
  boolean sharesSlot() {
    // `down` marks a stop.
    boolean works =
        gate().view.down
            ? innerFailures == 0 && gate().strayFailedAt < began
            : innerFailures < MAX_INNER_FAILURES;
    return probe || (works && origin.equals(gate().origin()));
  }

  /** Tells this call's failure to the call around it. Needs the gate's lock. */
  void onFailed(long now) {
    if (slotOwner != null && slotOwner.innerFailures < MAX_INNER_FAILURES) {
      slotOwner.innerFailures++;
    } else if (isStray) {
      gate().strayFailedAt = now;
    }
  }

  boolean hasStatedDuration() {
    return stated >= 0;
  }

  long duration(long now) {
    return stated >= 0 ? stated : Math.max(now - began, 0);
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

  /** Returns the phase that the call had. */
  int becomeEnded() {
    return PHASE.getAndSet(this, ENDED);
  }
}
