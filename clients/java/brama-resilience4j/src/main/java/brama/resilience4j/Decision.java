package brama.resilience4j;

import brama.client.Call;
import brama.client.Circuit;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/**
 * Whether a caller is admitted. It has a {@code call} if the Brama client has admitted it. A
 * decision with a {@code pending} wait is not final, and {@link Gate} never returns one.
 */
record Decision(boolean admitted, @Nullable Call call, @Nullable Wait pending) {
  /** The wait of a sibling, which asks again after {@code end}. That completes under a lock. */
  record Wait(long askedAt, CompletableFuture<Boolean> end) {}

  static final Decision ADMITTED = new Decision(true, null);
  static final Decision REJECTED = new Decision(false, null);

  Decision(boolean admitted, @Nullable Call call) {
    this(admitted, call, null);
  }

  /** Runs the guarded work, so that the calls inside it share its slot or its permit. */
  <T extends @Nullable Object, E extends Throwable> T run(Circuit.Work<T, E> work) throws E {
    return call == null ? work.call() : call.inside(work);
  }
}
