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
 * read them.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>standalone: the client is set to work without any cluster, as in tests.
 *   <li>quorum: a working majority of the cluster's nodes. A node without one can have out-of-date
 *       data.
 *   <li>regular report: the request in which the client sends all waiting outcomes to the cluster,
 *       about once a second.
 * </ul>
 */
public final class GateContext {
  /**
   * Is told when a circuit of a standalone client changes its state. Such a client has no cluster
   * that could send these events. The method runs under the lock of the gate.
   */
  public interface Subscriber {
    void offer(CircuitName name, Snapshot before, Snapshot after);
  }

  /** For this long after an answer without a quorum, the client assumes that there is none. */
  private static final long NO_QUORUM_MEMORY = 5 * SECOND;

  final Settings settings;
  final Log log;

  /** Knows the times in which this process did not run, as in a long garbage collection. */
  final Stalls stalls;

  final ClientStatus status;

  /** What a node with many clients asks of them, such as longer intervals and timeouts. */
  final Pace pace;

  /** Takes the gates' requests to the part of the client that talks to the cluster. */
  final Uplink uplink;

  public final RejectionLog rejections;
  public final Set<Subscriber> subscriptions = ConcurrentHashMap.newKeySet();

  /**
   * The ids under which this client sends reports: the current one and the previous one. When the
   * cluster tells one failing client to reject its own calls, it names that client by such an id.
   */
  public volatile List<String> sessions = List.of();

  /** The id of the cluster, from the last answer with a quorum. Empty before the first one. */
  public volatile String clusterId = "";

  /**
   * When a node last answered without a quorum. The client forgets this time when a node with a
   * quorum tells it the current state of its circuits.
   */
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
