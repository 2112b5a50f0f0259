package brama.client;

import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/** Whether a client still works with a cluster, and what has gone wrong there. */
final class ClientStatus {
  final boolean standalone;

  /** The number of outcomes that the client has given up. */
  final AtomicLong dropped = new AtomicLong();

  volatile boolean closed;
  volatile @Nullable String lastError;

  private final Log log;

  ClientStatus(boolean standalone, Log log) {
    this.standalone = standalone;
    this.log = log;
  }

  /** Returns whether the client works without a cluster. */
  boolean isAlone() {
    return standalone || closed;
  }

  /** Counts and logs outcomes that the cluster will never get. */
  void drop(long count, String cause) {
    if (count > 0) {
      log.warn(
          "outcomes are dropped",
          cause + " (" + count + ", " + dropped.addAndGet(count) + " in all)");
    }
  }

  /** Notes and logs a request that the cluster has refused. */
  void refused(String subject, String detail) {
    lastError = subject + ": " + detail;
    log.warn(subject, detail);
  }
}
