package brama.client.internal.transport;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;

/**
 * The time until a client has read its first view. A cold JVM spends most of that on loading
 * classes, which would use up the short wait of a call with a timeout.
 */
public final class WarmUp {
  private volatile long steppedAt = NEVER;
  private volatile boolean ended;

  /** Notes that a request has begun or ended a wait for its node. */
  void onStep() {
    if (!ended) {
      steppedAt = Clock.read();
    }
  }

  public void onAnswer(Json response) {
    if (response.list("views").isEmpty()) {
      onStep();
    } else {
      end();
    }
  }

  void end() {
    onStep();
    ended = true;
  }

  /** Returns how much of the time since {@code askedAt} the client has needed for itself. */
  public long since(long askedAt, long now) {
    return Math.max(Math.min(steppedAt, now) - askedAt, 0);
  }
}
