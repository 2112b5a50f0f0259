package brama.client.internal.base;

import static brama.client.internal.base.Clock.SECOND;

/**
 * A node's instructions to slow down, so that thousands of clients do not overload it. They come in
 * the field {@code pace} of its messages. See "Fleets of thousands" in protocol.md.
 */
public final class Pace {
  private static final long ATTEMPT_TIMEOUT = 2 * SECOND;

  /** The shortest time between two regular reports. */
  public volatile long report;

  /** The largest share of the calls that the client samples. */
  public volatile double maxShare = 1;

  /** What each timeout gets in addition. 0 unless the node is busy. */
  public volatile long extraTime;

  /** After the loss of a busy node, reports that can wait do so until this time. */
  public volatile long reconnectAt;

  /** Returns the longest time of one attempt of a request. */
  public long attemptTimeout() {
    return ATTEMPT_TIMEOUT + extraTime;
  }
}
