package brama.client.internal.admission.rejection;

import brama.client.internal.admission.view.View;
import brama.client.internal.base.Json;

/** The cause of a rejection. docs/operate/troubleshooting.md has the remedy for each. */
public enum RejectionKind {
  OPEN("its calls have failed, or somebody has opened it"),
  HALF_OPEN("it admits only probes"),
  FORCED("an operator has forced the circuit open"),
  SUSPENDED("the cluster has suspended this client, because its calls fail"),
  RAMP("the circuit has just closed, and allows only a part of the calls"),
  HOLD("the calls of this client have failed, and the cluster has not answered yet"),
  OFFLINE("this client decides without the cluster"),
  SHEDDING("the cluster admits only a part of the calls"),
  UNANSWERED(
      "the last calls of this client were cancelled after the same wait, without an answer; "
          + "if they are long polls, exempt the circuit with `brama mode NAME forced_closed`");

  private final String explanation;

  RejectionKind(String explanation) {
    this.explanation = explanation;
  }

  /** A rejection names the state anyway, so its message then needs no cause. */
  public boolean isState() {
    return this == OPEN || this == HALF_OPEN;
  }

  /** Quotes no failure, which can be private. The cluster itself writes the texts that vary. */
  public String explain(View view, Json suspension) {
    return switch (this) {
      case SHEDDING -> view.json.object("shedding").text("reason", explanation);
      case SUSPENDED -> suspension.text("message", explanation);
      default -> explanation;
    };
  }
}
