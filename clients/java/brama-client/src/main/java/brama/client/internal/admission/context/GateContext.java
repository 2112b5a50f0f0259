package brama.client.internal.admission.context;

import static brama.client.internal.base.Clock.SECOND;

import brama.client.CircuitName;
import brama.client.Snapshot;
import brama.client.internal.admission.rejection.RejectionLog;
import brama.client.internal.base.Alarms;
import brama.client.internal.base.ClientStatus;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Log;
import brama.client.internal.base.Pace;
import brama.client.internal.base.Settings;
import brama.client.internal.base.Stalls;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** What the gates of one client share. Its background threads write the volatile fields. */
public class GateContext {
  /** Is told of the changes in a standalone client, under the lock of the gate. */
  public interface Subscriber {
    void offer(CircuitName name, Snapshot before, Snapshot after);
  }

  /** For this long after an answer without a quorum, the client assumes that there is none. */
  private static final long NO_QUORUM_MEMORY = 5 * SECOND;

  public final Settings settings;
  public final Log log;

  public final Stalls stalls;
  public final Alarms alarms;

  public final ClientStatus status;

  public final Pace pace;

  public final Uplink uplink;

  public final RejectionLog rejections;
  public final Set<Subscriber> subscriptions = ConcurrentHashMap.newKeySet();

  /** The ids of the current session and the previous one. A suspension names a client by them. */
  public volatile List<String> sessions = List.of();

  /** The id of the cluster, from the last answer with a quorum. Empty before the first one. */
  public volatile String clusterId = "";

  /** When a node last answered without a quorum. Current views reset this. */
  public volatile long noQuorumAt = -Clock.NEVER;

  public GateContext(
      Settings settings,
      Log log,
      Stalls stalls,
      Alarms alarms,
      ClientStatus status,
      Pace pace,
      Uplink uplink) {
    this.settings = settings;
    this.log = log;
    this.stalls = stalls;
    this.alarms = alarms;
    this.status = status;
    this.pace = pace;
    this.uplink = uplink;
    rejections = new RejectionLog(log);
  }

  public boolean lacksQuorum(long now) {
    return now < noQuorumAt + NO_QUORUM_MEMORY + pace.extraTime;
  }

  /** Returns the time between two regular reports. The node can ask for a longer one. */
  public long reportInterval() {
    return Math.max(settings.reportInterval, pace.report);
  }
}
