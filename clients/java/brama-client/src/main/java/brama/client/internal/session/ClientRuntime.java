package brama.client.internal.session;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.CircuitName;
import brama.client.internal.admission.Gate;
import brama.client.internal.admission.context.GateContext;
import brama.client.internal.admission.context.Uplink;
import brama.client.internal.base.ClientStatus;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Exceptions;
import brama.client.internal.base.Log;
import brama.client.internal.base.Pace;
import brama.client.internal.base.Settings;
import brama.client.internal.base.Stalls;
import brama.client.internal.base.Threads;
import brama.client.internal.transport.Connection;
import brama.client.internal.transport.Network;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;

/**
 * Makes the parts of a client, connects its gates with the nodes, and starts and ends its tasks.
 */
public final class ClientRuntime {
  private static final long STOP_TIMEOUT = 200 * MILLI;

  /** More clients than this are probably made for single requests. */
  private static final int MANY_CLIENTS = 50;

  private static final AtomicInteger OPEN = new AtomicInteger();

  public final Settings settings;
  public final Exceptions exceptions;
  public final Threads threads = new Threads();
  public final Stalls stalls = new Stalls(this::onResume);
  public final Pace pace = new Pace();
  public final Log log;
  public final ClientStatus status;
  public final Network network;
  public final GateContext gateContext;
  public final Gates gates;
  public final Cluster cluster;
  public final Reporter reporter;
  public final Requester requester;

  private final SessionContext context;
  private final List<Feed> feeds = new CopyOnWriteArrayList<>();
  private final Thread exitHook = Threads.create("exit", this::onExit);

  /** What {@code onConnectivity} was told last. Only the timer uses it. */
  private @Nullable Boolean online;

  /** Whether the cluster had all outcomes at the close. */
  private boolean complete;

  /** Throws an {@link IllegalArgumentException} if the credentials cannot be used. */
  public ClientRuntime(Settings settings, Exceptions exceptions) {
    this.settings = settings;
    this.exceptions = exceptions;
    log = new Log(threads, settings.redactor);
    status = new ClientStatus(settings.endpoints.isEmpty(), log);
    network =
        new Network(settings, threads, log, stalls, status, pace, exceptions, this::onUnreachable);
    context = new SessionContext(network, new Requests());
    gateContext = context;
    gates = new Gates(context, this::feedWithCapacity, this::onForgotten);
    cluster = new Cluster(context, gates, () -> feeds.forEach(feed -> feed.search.wake()));
    reporter = new Reporter(context, cluster, gates);
    requester = new Requester(context, cluster);
  }

  /** Starts the threads, which connect in the background. */
  public void start() {
    if (OPEN.incrementAndGet() == MANY_CLIENTS) {
      log.warnOnce(MANY_CLIENTS + " clients are open: share one, or close those that are done");
    }
    if (!status.standalone) {
      feedWithCapacity();
      repeat("reporter", reporter::step);
      repeat("requester", requester::step);
      if (settings.flushAtExit) {
        unlessExiting(() -> Runtime.getRuntime().addShutdownHook(exitHook));
      }
    }
    threads.after(0, this::tick);
  }

  private void tick() {
    if (status.closed) {
      stalls.tickedAt = NEVER;
      return;
    }
    threads.after(Stalls.TICK, this::tick);
    long now = stalls.tick();
    feeds.forEach(feed -> feed.tick(now));
    gates.tick(now);
    gateContext.rejections.tick(now);
    // Between the loss of a node and `unreachableAfter`, the client is neither online nor offline.
    boolean connected = isConnected();
    if ((connected || feeds.stream().anyMatch(feed -> now >= feed.offlineAt))
        && !Objects.equals(online, connected)) {
      online = connected;
      var telemetry = settings.telemetry;
      if (telemetry != null) {
        log.tell("OpenTelemetry", () -> telemetry.onConnectivity(connected));
      }
      log.tell("onConnectivity", () -> settings.onConnectivity.accept(connected));
    }
    long missed = threads.takeMissed();
    if (missed > 0) {
      log.warn("a listener or the logger is too slow", missed + " changes and log lines are lost");
    }
  }

  /** Returns whether a node with a quorum keeps all views current. */
  public boolean isConnected() {
    return !status.isAlone() && feeds.stream().allMatch(feed -> feed.offlineAt == NEVER);
  }

  /** Returns whether the cluster has all outcomes in time. See {@link Reporter#flush}. */
  public boolean flush(long timeout, boolean untilDeadline) {
    long deadline = Clock.read() + timeout;
    if (!untilDeadline) {
      gates.changeAll(gate -> gate.permits.returnOldPermit(NEVER));
    }
    boolean done = status.isAlone() || reporter.flush(deadline, untilDeadline);
    threads.awaitListeners(deadline);
    return done;
  }

  /** Reports the last outcomes and stops the threads. Returns whether no outcome is lost. */
  public synchronized boolean close(long timeout) {
    boolean interrupted = Thread.interrupted();
    try {
      if (!status.closed) {
        long before = status.dropped.get();
        flush(timeout, false);
        stop();
        long count = status.standalone ? 0 : reporter.giveUp();
        if (count > 0) {
          status.dropped.addAndGet(count);
          log.warnAtClose(
              count + " outcomes are dropped: the cluster has not taken them before the close");
        }
        complete = before == status.dropped.get();
      }
      return complete;
    } finally {
      if (interrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  private void stop() {
    status.closed = true;
    OPEN.decrementAndGet();
    unlessExiting(() -> Runtime.getRuntime().removeShutdownHook(exitHook));
    gateContext.subscriptions.clear();
    network.connections.forEach(Connection::close);
    gates.changeAll(gate -> gate.feed = null);
    feeds.forEach(feed -> feed.work.raise());
    reporter.wake();
    requester.wake();
    threads.stop(Clock.read() + STOP_TIMEOUT);
  }

  /**
   * Runs at the exit. It only flushes, since other hooks can still make calls. Loggers can have
   * stopped by now.
   */
  private void onExit() {
    long timeout = settings.timeout;
    boolean offline = feeds.stream().allMatch(feed -> Clock.read() >= feed.offlineAt);
    if (!flush(offline ? Math.min(timeout, SECOND) : timeout, false) && !status.closed) {
      System.err.println(
          "brama: outcomes are dropped: the JVM ends before the cluster has taken them");
    }
  }

  private static void unlessExiting(Runnable changeOfHooks) {
    try {
      changeOfHooks.run();
    } catch (IllegalStateException exiting) {
      // The hooks are running already.
    }
  }

  /** Runs a task on a thread of its own until the client is closed. */
  private void repeat(String name, Runnable step) {
    threads.start(
        name,
        () -> {
          while (!status.closed) {
            // Only `close` ends a task, and an interrupt would end each of its waits at once.
            Thread.interrupted();
            try {
              step.run();
            } catch (RuntimeException | VirtualMachineError error) {
              log.warn(
                  "the task " + name + " has failed, and continues in a second",
                  settings.redactor.describe(error));
              LockSupport.parkNanos(SECOND);
            }
          }
        });
  }

  /** Returns a feed that takes another gate. It starts one if necessary. */
  private Feed feedWithCapacity() {
    for (Feed feed : feeds) {
      if (feed.gates.size() < Feed.MAX_CIRCUITS) {
        return feed;
      }
    }
    Feed feed = settings.stream ? new Watcher(context, cluster) : new Poller(context, cluster);
    feeds.add(feed);
    repeat("views", feed::step);
    return feed;
  }

  private void onForgotten(Gate gate) {
    requester.forget(gate);
    status.drop(reporter.forget(gate), "the program uses too many circuits");
  }

  private void onResume() {
    if (!status.isAlone()) {
      network.nodes.forgetAttempts();
      feeds.forEach(Feed::resume);
      gates.changeAll(Gate::onResumed);
    }
  }

  private void onUnreachable() {
    gates.values().forEach(Gate::refresh);
    reporter.wakeFlushes();
  }

  /** Hands the requests of the gates to the tasks. */
  private final class Requests implements Uplink {
    @Override
    public void report(CircuitName circuit, boolean deferrable, boolean regular) {
      gates.ifKnown(circuit, gate -> reporter.flushEarly(gate, deferrable, regular));
    }

    @Override
    public void reportWithin(long limit) {
      reporter.reportWithin(limit);
    }

    @Override
    public void tickSoon(CircuitName circuit) {
      gates.tickSoon(circuit);
    }

    @Override
    public void register(CircuitName circuit) {
      gates.ifKnown(circuit, requester::register);
    }

    @Override
    public void acquire(CircuitName circuit) {
      gates.ifKnown(circuit, requester::acquire);
    }

    @Override
    public boolean isUnreachable() {
      return network.nodes.unreachable;
    }

    @Override
    public long warmUpSince(long askedAt, long now) {
      return network.warmUp.since(askedAt, now);
    }
  }
}
