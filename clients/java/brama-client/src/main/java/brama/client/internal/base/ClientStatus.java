package brama.client.internal.base;

import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/** Whether a client still works with a cluster, and what has gone wrong there. */
public final class ClientStatus {
  public final boolean standalone;

  /** The number of outcomes that the client has given up. */
  public final AtomicLong dropped = new AtomicLong();

  public volatile boolean closed;
  public volatile @Nullable String lastError;

  private final Log log;

  public ClientStatus(boolean standalone, Log log) {
    this.standalone = standalone;
    this.log = log;
  }

  /** Returns whether the client works without a cluster. */
  public boolean isAlone() {
    return standalone || closed;
  }

  /** Counts and logs outcomes that the cluster will never get. */
  public void drop(long count, String cause) {
    if (count > 0) {
      log.warn(
          "outcomes are dropped",
          cause + " (" + count + ", " + dropped.addAndGet(count) + " in all)");
    }
  }

  /** Notes and logs a request that the cluster has refused. */
  public void refused(String subject, String detail) {
    lastError = subject + ": " + detail;
    log.warn(subject, detail);
  }
}
