package brama.client;

import static brama.client.Clock.SECOND;

/** The field {@code pace} of the nodes' messages: "Fleets of thousands" in protocol.md. */
final class Pace {
  private static final long ATTEMPT_TIMEOUT = 2 * SECOND;

  /** The shortest time between two regular reports. */
  volatile long report;

  /** The largest share of the calls that the client samples. */
  volatile double maxShare = 1;

  /** What each timeout gets in addition. 0 unless the node is crowded. */
  volatile long extraTime;

  /** After the loss of a crowded node, reports that can wait do so until this time. */
  volatile long reconnectAt;

  /** Returns the longest time of one attempt of a request. */
  long attemptTimeout() {
    return ATTEMPT_TIMEOUT + extraTime;
  }
}
