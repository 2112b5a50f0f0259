package brama.client.internal.admission;

import brama.client.internal.admission.rejection.RejectionKind;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** The request of one caller. */
public final class Caller {
  final Handle handle;
  public final long askedAt;
  final long timeout;

  /** The running call of the same circuit inside which the caller asks. */
  final @Nullable Ticket outer;

  /** The time that the call has, or 0 if it must not wait. */
  public long deadline;

  /** Without an answer, the caller asks again after {@link #change} or at this time. */
  public long until;

  public @Nullable CompletableFuture<Boolean> change;

  /** When the wait for the cluster has begun. The wait begins anew after a wait for a probe. */
  long waitsSince;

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
