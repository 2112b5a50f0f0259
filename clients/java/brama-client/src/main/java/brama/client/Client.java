package brama.client;

import static brama.client.Clock.MILLI;
import static brama.client.Clock.NEVER;
import static brama.client.Clock.SECOND;

import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** Makes the handles of a client's circuits, and starts and stops its tasks. */
final class Client implements BramaClient {

  private static final long STOP_TIMEOUT = 200 * MILLI;

  /** More clients than this are probably made for single requests. */
  private static final int MANY_CLIENTS = 50;

  private static final AtomicInteger OPEN = new AtomicInteger();

  final Context context;
  private final Thread exitHook = Threads.create("exit", this::onExit);
  private final ReentrantLock closing = new ReentrantLock();

  /** What {@code onConnectivity} was told last. Only the timer uses it. */
  private @Nullable Boolean online;

  private boolean complete;

  Client(Settings settings) {
    context = new Context(settings);
  }

  Client start() {
    if (OPEN.incrementAndGet() == MANY_CLIENTS) {
      context.log.warnOnce(
          MANY_CLIENTS + " clients are open: share one, or close those that are done");
    }
    if (!context.standalone) {
      context.feedWithRoom();
      context.repeat("reporter", context.reporter::step);
      context.repeat("requester", context.requester::step);
      if (context.settings.flushAtExit) {
        unlessExiting(() -> Runtime.getRuntime().addShutdownHook(exitHook));
      }
    }
    context.threads.after(0, this::tick);
    return this;
  }

  @Override
  public CircuitBuilder circuitBuilder(String name) {
    return new CircuitBuilder(
        name,
        options -> {
          Gates.Use use = context.gates.use(options.name);
          Gate gate = use.gate();
          if (!gate.declared
              || options.policy != null
              || options.followDeployment != null
              || !options.metadata.isEmpty()) {
            gate.change(() -> gate.registration.declare(options, Clock.read()));
          }
          var classifier = new Classifier(context, options);
          classifier.use = use;
          return new Guard(gate, classifier, options.timeout);
        });
  }

  private void tick() {
    if (context.closed) {
      context.clock.tickedAt = NEVER;
      return;
    }
    context.threads.after(Clock.TICK, this::tick);
    long now = context.clock.tick();
    context.feeds.forEach(feed -> feed.tick(now));
    context.gates.values().forEach(gate -> gate.tick(now));
    context.gates.forgetUnused();
    context.rejections.tick(now);
    // Between the loss of a node and `unreachableAfter`, the client is neither.
    boolean connected = isConnected();
    if ((connected || context.feeds.stream().anyMatch(feed -> now >= feed.offlineAt))
        && !Objects.equals(online, connected)) {
      online = connected;
      context.log.tell("onConnectivity", () -> context.settings.onConnectivity.accept(connected));
    }
    long missed = context.threads.takeMissed();
    if (missed > 0) {
      context.log.warn(
          "a listener or the logger is too slow", missed + " changes and log lines are lost");
    }
  }

  private boolean isConnected() {
    return !context.isAlone() && context.feeds.stream().allMatch(feed -> feed.offlineAt == NEVER);
  }

  @Override
  public Subscription subscribe(EventFilter filter, Consumer<Event> listener) {
    return new EventStream(context, filter, listener).start();
  }

  @Override
  public Health health() {
    return new Health(isConnected(), context.dropped.get(), context.lastError);
  }

  @Override
  public boolean flush() {
    return flush(context.settings.timeout, true);
  }

  @Override
  public boolean flush(Duration timeout) {
    return flush(Checks.nanos(timeout), true);
  }

  private boolean flush(long timeout, boolean untilDeadline) {
    long deadline = Clock.read() + timeout;
    if (!untilDeadline) {
      context.changeAll(gate -> gate.decider.returnOldPermit(NEVER));
    }
    boolean done = context.isAlone() || context.reporter.flush(deadline, untilDeadline);
    context.threads.awaitListeners(deadline);
    return done;
  }

  @Override
  public void close() {
    close(Duration.ofNanos(context.settings.timeout));
  }

  @Override
  public boolean close(Duration timeout) {
    boolean interrupted = Thread.interrupted();
    closing.lock();
    try {
      if (!context.closed) {
        long before = context.dropped.get();
        flush(Checks.nanos(timeout), false);
        stop();
        long count = context.standalone ? 0 : context.reporter.giveUp();
        if (count > 0) {
          context.dropped.addAndGet(count);
          context.log.warnAtClose(
              count + " outcomes are dropped: the cluster has not taken them before the close");
        }
        complete = before == context.dropped.get();
      }
      return complete;
    } finally {
      closing.unlock();
      if (interrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  private void stop() {
    context.closed = true;
    OPEN.decrementAndGet();
    unlessExiting(() -> Runtime.getRuntime().removeShutdownHook(exitHook));
    context.subscriptions.clear();
    context.connections.forEach(Connection::close);
    context.changeAll(gate -> gate.feed = null);
    context.feeds.forEach(feed -> feed.work.raise());
    context.reporter.wake();
    context.requester.wake();
    context.threads.stop(Clock.read() + STOP_TIMEOUT);
  }

  /** Only flushes, since other hooks can still make calls. Loggers can have stopped by now. */
  private void onExit() {
    long timeout = context.settings.timeout;
    boolean offline = context.feeds.stream().allMatch(feed -> Clock.read() >= feed.offlineAt);
    if (!flush(offline ? Math.min(timeout, SECOND) : timeout, false) && !context.closed) {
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
}
