package brama.client.internal.session;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.ClusterException;
import brama.client.internal.base.Clock;
import brama.client.internal.transport.Connection;

/** Gets views when calls need them: "Without a stream" in protocol.md. */
final class Poller extends Feed {
  /** Calls wait for new views if theirs are older. */
  private static final long MAX_AGE = SECOND;

  /** A call with views of this age asks for new ones, so that frequent calls never wait. */
  private static final long REFRESH_AGE = 750 * MILLI;

  private final Connection connection;
  private volatile long askedAt = -NEVER;
  private volatile boolean wanted = true;

  Poller(SessionContext context, Cluster cluster) {
    super(context, cluster);
    connection = new Connection(context.network, context.network.nodes.preferred);
  }

  @Override
  public long need(long now) {
    if (now - askedAt >= MAX_AGE && offlineAt == NEVER) {
      awaitViews(now);
    }
    // Another thread can have ended the wait that this one has just begun. A request ends it again.
    if ((now - askedAt >= REFRESH_AGE || offlineAt != NEVER) && !wanted) {
      wanted = true;
      work.raise();
    }
    return awaitUntil;
  }

  @Override
  Connection attempt() {
    return connection;
  }

  @Override
  public long freshUntil() {
    return askedAt + REFRESH_AGE;
  }

  @Override
  void resume() {
    if (wanted && context.stalls.tickedAt < offlineAt) {
      awaitViews(Clock.read());
    }
  }

  @Override
  void step() {
    if (!wanted && offlineAt == NEVER) {
      work.await(NEVER);
      return;
    }
    long began = context.stalls.now();
    try {
      // Only calls register a circuit. Otherwise the cluster could never remove an idle one.
      cluster.views(connection, gates.stream().limit(MAX_CIRCUITS).toList(), false, NEVER);
      // The answer is old if the process has stood still since.
      if (began >= context.stalls.resumedAt) {
        askedAt = Math.max(began, Clock.read() - REFRESH_AGE / 2);
        onCurrent(connection.node);
        wanted = false;
      }
    } catch (ClusterException error) {
      onLost(Clock.read());
      connection.failOver(error, NEVER);
    }
  }
}
