package brama.client;

import static brama.client.Clock.SECOND;

import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import javax.net.ssl.SSLException;
import org.jspecify.annotations.Nullable;

/** What all parts of a client share: its settings, its tasks, and what the nodes have said. */
final class Context {
  private static final long ATTEMPT_TIMEOUT = 2 * SECOND;

  /** An answer without a quorum describes the cluster for this long. */
  private static final long NO_QUORUM_MEMORY = 5 * SECOND;

  final Settings settings;
  final boolean standalone;
  final Threads threads = new Threads();
  final Log log = new Log(threads);
  final RejectionLog rejections = new RejectionLog(log);
  final Clock clock = new Clock(this::onResume);
  final Gates gates = new Gates(this);
  final List<Feed> feeds = new CopyOnWriteArrayList<>();
  final Set<EventStream> subscriptions = ConcurrentHashMap.newKeySet();
  final Set<Connection> connections = ConcurrentHashMap.newKeySet();
  final AtomicLong dropped = new AtomicLong();
  final WarmUp warmUp = new WarmUp();
  final Unseen unseen;
  final Nodes nodes;
  final Cluster cluster;
  final Reporter reporter;
  final Requester requester;
  final Commands commands;

  volatile boolean closed;
  volatile @Nullable String lastError;

  /** The current session, and the previous one. */
  volatile List<String> sessions = List.of();

  // What the nodes have said.
  volatile String clusterId = "";
  volatile long pace;
  volatile double maxShare = 1;

  /** What each timeout gets in addition. 0 unless the node is crowded. */
  volatile long extraTime;

  /** After the loss of a crowded node, reports that can wait do so until this time. */
  volatile long reconnectAt;

  /** The last answer without a quorum since a feed has become current. */
  volatile long noQuorumAt = -Clock.NEVER;

  Context(Settings settings) {
    this.settings = settings;
    standalone = settings.endpoints.isEmpty();
    unseen = new Unseen(log, settings.warnUnseen);
    nodes = new Nodes(settings.endpoints, this::onUnreachable);
    cluster = new Cluster(this);
    reporter = new Reporter(this);
    requester = new Requester(this);
    commands = new Commands(this);
  }

  boolean isAlone() {
    return standalone || closed;
  }

  boolean lacksQuorum(long now) {
    return now < noQuorumAt + NO_QUORUM_MEMORY + extraTime;
  }

  long attemptTimeout() {
    return ATTEMPT_TIMEOUT + extraTime;
  }

  long reportInterval() {
    return Math.max(settings.reportInterval, pace);
  }

  /** Runs a task on a thread of its own until the client is closed. */
  void repeat(String name, Runnable step) {
    threads.start(
        name,
        () -> {
          while (!closed) {
            // Only `close` ends a task, and an interrupt would end each of its waits at once.
            Thread.interrupted();
            try {
              step.run();
            } catch (RuntimeException | VirtualMachineError error) {
              log.warn(
                  "the task " + name + " has failed, and continues in a second",
                  FailureKind.textOf(error));
              LockSupport.parkNanos(SECOND);
            }
          }
        });
  }

  /** Returns a feed that takes another gate. It starts one if necessary. */
  Feed feedWithRoom() {
    for (Feed feed : feeds) {
      if (feed.gates.size() < Feed.MAX_CIRCUITS) {
        return feed;
      }
    }
    Feed feed = settings.stream ? new Watcher(this) : new Poller(this);
    feeds.add(feed);
    repeat("views", feed::step);
    return feed;
  }

  void changeAll(Consumer<Gate> action) {
    gates.values().forEach(gate -> gate.change(() -> action.accept(gate)));
  }

  void drop(long count, String cause) {
    if (count > 0) {
      log.warn(
          "outcomes are dropped",
          cause + " (" + count + ", " + dropped.addAndGet(count) + " in all)");
    }
  }

  void refused(String subject, String detail) {
    lastError = subject + ": " + detail;
    log.warn(subject, detail);
  }

  /** Notes a failed attempt, and logs it with advice if it is no passing trouble. */
  void explain(ClusterException error) {
    if (closed) {
      return;
    }
    String text = String.valueOf(error.getMessage());
    int status = error.status();
    lastError = text;
    if (status == 404 || status == 501) {
      log.warn("this client needs a cluster at feature level 7", text);
    } else if (status == 401 || status == 403 || error.getCause() instanceof SSLException) {
      log.warn("check the token and the certificates", text);
    } else if (!error.isTemporary()) {
      log.warn("a node refuses the client", text);
    }
  }

  private void onResume() {
    if (!isAlone()) {
      nodes.forgetAttempts();
      feeds.forEach(Feed::resume);
      changeAll(Gate::onResumed);
    }
  }

  private void onUnreachable() {
    gates.values().forEach(Gate::refresh);
    reporter.wakeFlushes();
  }
}
