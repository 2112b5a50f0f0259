package brama.client;

import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** The request of one caller. */
final class Caller {
  final Handle handle;
  final long askedAt;
  final long timeout;

  /** The running call of its circuit in which it has begun. */
  final @Nullable Ticket outer;

  /** The time that the call has, or 0 if it must not wait. */
  long deadline;

  /** Without an answer, the caller asks again after {@link #change} or at this time. */
  long until;

  @Nullable CompletableFuture<Boolean> change;

  /** When its wait for the cluster has begun. That begins anew after a wait for a probe. */
  long waitsSince;

  boolean waitsForProbe;
  boolean hasWaitedForProbe;
  boolean interrupted;

  // The cause and the explanation of the call's rejection.
  RejectionKind cause = RejectionKind.OPEN;
  String explanation = "";

  Caller(Handle handle, long askedAt, long deadline, long timeout, @Nullable Ticket outer) {
    this.outer = outer;
    this.timeout = timeout;
    this.waitsSince = askedAt;
    this.handle = handle;
    this.askedAt = askedAt;
    this.deadline = deadline;
  }
}
