package brama.client.internal.admission;

import brama.client.internal.admission.context.Handle;
import brama.client.internal.admission.rejection.RejectionKind;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/**
 * A call that is asking for admission. {@link Decide} never blocks: if the call must wait, it sets
 * {@link #until} and {@link #change}, and the call later asks again with the same object. Times are
 * in nanoseconds. See "Decide" in docs/internals/protocol.md.
 */
public final class Caller {
  final Handle handle;

  public final long askedAt;

  /** The program's timeout for the circuit's calls, which is a part of the load. */
  final long timeout;

  final @Nullable CallState outer;

  /** How much time the call has from {@link #askedAt} on, or 0 if it must not wait. */
  public long deadline;

  /** When a waiting call asks again, unless {@link #change} completes before. */
  public long until;

  /** Completes when something changes that can end the wait. Null until the call first waits. */
  public @Nullable CompletableFuture<Boolean> change;

  /** When the wait for the cluster began. A wait for a probe does not count, and resets this. */
  long waitsSince;

  // The first says that the call waits for a probe now, and the second that it ever has.
  boolean waitsForProbe;

  boolean hasWaitedForProbe;

  public boolean interrupted;

  public RejectionKind cause = RejectionKind.OPEN;
  public String explanation = "";
  public @Nullable String sheddingCause;

  /** The caller's span of OpenTelemetry. After a wait, another thread can decide about the call. */
  public @Nullable Object span;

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
