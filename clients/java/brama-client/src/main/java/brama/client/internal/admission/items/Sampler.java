package brama.client.internal.admission.items;

import brama.client.internal.admission.view.View.Reporting;
import brama.client.internal.base.Pace;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Chooses the random calls that a client in a large fleet reports at once and in order.
 *
 * <p>Such a fleet cannot report every call at once. If it reported only failures at once, they
 * would overtake the successes between them and look consecutive. So only sampled calls count as
 * consecutive failures. See "Sampling" in docs/internals/protocol.md.
 */
public final class Sampler {
  private Sampler() {}

  /** Returns a random number from 0 to 1, at half the cost of {@code nextDouble}. */
  public static double draw() {
    return (double) (ThreadLocalRandom.current().nextLong() >>> 11) * 0x1.0p-53;
  }

  /** Returns the fraction of successes to sample. A busy node can lower what the view asks for. */
  public static double share(Reporting report, Pace pace) {
    return Math.max(Math.min(report.share(), pace.maxShare), 0);
  }

  /** Returns whether a call is sampled. {@code draw} is a random number from 0 to 1. */
  public static boolean samples(Reporting report, Pace pace, boolean failed, double draw) {
    return !report.samples() || draw < share(report, pace) * (failed ? report.failureFactor() : 1);
  }
}
