package brama.client;

import org.jspecify.annotations.Nullable;

/** What has stopped a call, unless that is the state: see docs/operate/rejected.md. */
enum RejectionCause {
  FORCED("an operator has forced the circuit open"),
  SUSPENDED("the cluster has suspended this client, because its calls fail"),
  RAMP("the circuit has just closed, and allows only a part of the calls"),
  HOLD("the calls of this client have failed, and the cluster has not answered yet"),
  OFFLINE("this client decides without the cluster"),
  SHEDDING("");

  private final String explanation;

  RejectionCause(String explanation) {
    this.explanation = explanation;
  }

  /** Uses only the reason of shedding, which Brama writes. Returns "" if there is none. */
  String explain(@Nullable String reason) {
    return this == SHEDDING && reason != null ? reason : explanation;
  }
}
