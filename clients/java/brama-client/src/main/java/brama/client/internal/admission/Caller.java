package brama.client.internal.admission;

import brama.client.internal.admission.rejection.RejectionKind;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/**
 * A call that asks for admission, and may have to wait for it.
 *
 * <p>{@link Decide#decide} never blocks. If the call must wait, as for the cluster's permission to
 * test a half-open circuit, that method sets {@link #until} and {@link #change}, and returns null.
 * The call then waits without a lock, and asks again with the same object. So this object has what
 * must last between the attempts. Times are in nanoseconds.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>handle: the object through which the program uses a circuit. Several handles can share one
 *       gate.
 * </ul>
 */
public final class Caller {
  final Handle handle;
  public final long askedAt;

  /** The time limit of the call, which the client states to the cluster for an adaptive circuit. */
  final long timeout;

  /** The running call of the same circuit inside which the caller asks. */
  final @Nullable Ticket outer;

  /** How much time the call has from {@link #askedAt} on, or 0 if it must not wait. */
  public long deadline;

  /** Without an answer, the caller asks again after {@link #change} or at this time. */
  public long until;

  public @Nullable CompletableFuture<Boolean> change;

  /** When the wait for the cluster has begun. The wait begins anew after a wait for a probe. */
  long waitsSince;

  /** Whether the call waits for the end of a probe, which its rejection could cancel. */
  boolean waitsForProbe;

  boolean hasWaitedForProbe;
  public boolean interrupted;

  // The cause and the explanation of the call's rejection.
  public RejectionKind cause = RejectionKind.OPEN;
  public String explanation = "";

  public Caller(Handle handle, long askedAt, long deadline, long timeout, @Nullable Ticket outer) {
    this.outer = outer;
    this.timeout = timeout;
    this.waitsSince = askedAt;
    this.handle = handle;
    this.askedAt = askedAt;
    this.deadline = deadline;
  }
}
