package brama.client.internal.admission;

import static brama.client.internal.base.Clock.SECOND;

import brama.client.CircuitName;
import brama.client.Snapshot;
import brama.client.internal.admission.rejection.RejectionLog;
import brama.client.internal.base.ClientStatus;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Log;
import brama.client.internal.base.Pace;
import brama.client.internal.base.Settings;
import brama.client.internal.base.Stalls;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * What the gates of one client share: its settings, its log, and what it knows about the cluster.
 *
 * <p>A {@link Gate} admits or rejects the calls of one circuit. A client with 100 circuits has 100
 * gates and one context. The client's background threads write the volatile fields, and the gates
 * read them. A <i>standalone</i> client has no cluster, and decides alone.
 */
public final class GateContext {
  /** Learns the changes of state in a standalone client, under the lock of the gate. */
  public interface Subscriber {
    void offer(CircuitName name, Snapshot before, Snapshot after);
  }

  /** An answer without a quorum describes the cluster for this long. */
  private static final long NO_QUORUM_MEMORY = 5 * SECOND;

  final Settings settings;
  final Log log;
  final Stalls stalls;
  final ClientStatus status;
  final Pace pace;
  final Uplink uplink;
  public final RejectionLog rejections;
  public final Set<Subscriber> subscriptions = ConcurrentHashMap.newKeySet();

  /**
   * The ids under which this client sends reports: the current one and the previous one. The
   * cluster names one of them when it suspends the client.
   */
  public volatile List<String> sessions = List.of();

  /** The id in the last answer with a quorum; empty before the first. */
  public volatile String clusterId = "";

  /** When a node last answered without a quorum. Current views of the circuits reset it. */
  public volatile long noQuorumAt = -Clock.NEVER;

  public GateContext(
      Settings settings, Log log, Stalls stalls, ClientStatus status, Pace pace, Uplink uplink) {
    this.settings = settings;
    this.log = log;
    this.stalls = stalls;
    this.status = status;
    this.pace = pace;
    this.uplink = uplink;
    rejections = new RejectionLog(log);
  }

  /** Returns whether a node has lately answered without a quorum. */
  public boolean lacksQuorum(long now) {
    return now < noQuorumAt + NO_QUORUM_MEMORY + pace.extraTime;
  }

  /** Returns the time between two regular reports. The node can ask for a longer one. */
  public long reportInterval() {
    return Math.max(settings.reportInterval, pace.report);
  }
}
