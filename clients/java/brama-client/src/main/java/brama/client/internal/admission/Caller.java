package brama.client.internal.admission;

import brama.client.internal.admission.rejection.RejectionKind;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/**
 * A call that asks for admission, and may have to wait for it.
 *
 * <p>{@link Decide#decide} admits or rejects calls, and never blocks. But a call can have to wait,
 * for example for the cluster's permission to test a half-open circuit. That method then sets
 * {@link #until} and {@link #change}, and returns null. The call waits without a lock, and asks
 * again with the same object. So this object has all that must last from one question to the next.
 *
 * <p>A <i>probe</i> is the call that tests whether the dependency is back, while the circuit is
 * half-open. Some programs cancel a whole group of calls if one of them is rejected. That would
 * cancel the probe too, so there the other calls wait for the probe's end.
 *
 * <p>Times are in nanoseconds.
 */
public final class Caller {
  /** Has the program's rules for which errors of this call count as failures. */
  final Handle handle;

  /** When the call has first asked for admission. */
  public final long askedAt;

  /**
   * The timeout that the program has set for the circuit's calls. An adaptive circuit reports it,
   * so that the cluster knows how much time calls have.
   */
  final long timeout;

  /** The running call of the same circuit inside which this call is made, if there is one. */
  final @Nullable CallState outer;

  /**
   * How much time the call has from {@link #askedAt} on, or 0 if it must not wait. This is a
   * duration. A wait for the cluster may use only a part of it.
   */
  public long deadline;

  /** When a waiting call asks again, unless {@link #change} completes before. */
  public long until;

  /** Completes when something changes that can end the wait. Null until the call first waits. */
  public @Nullable CompletableFuture<Boolean> change;

  /**
   * When the call has begun to wait for the cluster. Such a wait has a maximum length. A wait for a
   * probe does not count towards that maximum, so this time is set again after one.
   */
  long waitsSince;

  /** Whether the call now waits for the end of a probe. */
  boolean waitsForProbe;

  /** Whether the call has waited for a probe at any time. */
  boolean hasWaitedForProbe;

  /** Whether the call's thread was interrupted while it waited. */
  public boolean interrupted;

  // The cause and the explanation of the call's rejection.
  public RejectionKind cause = RejectionKind.OPEN;
  public String explanation = "";

  public Caller(
      Handle handle, long askedAt, long deadline, long timeout, @Nullable CallState outer) {
    this.outer = outer;
    this.timeout = timeout;
    this.waitsSince = askedAt;
    this.handle = handle;
    this.askedAt = askedAt;
    this.deadline = deadline;
  }
}
