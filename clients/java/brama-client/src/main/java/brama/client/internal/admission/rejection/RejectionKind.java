package brama.client.internal.admission.rejection;

import brama.client.internal.admission.view.View;

/**
 * The cause of a rejection. The log and the rejection's message show the cause and its explanation.
 * docs/operate/rejected.md says what an operator can do about each.
 *
 * <p>A <i>probe</i> is a call with which a half-open circuit tests its dependency. <i>Shedding</i>
 * is how an adaptive circuit answers an overload or an outage: it rejects a part of the calls,
 * without opening. A <i>view</i> is a node's last message about the circuit.
 */
public enum RejectionKind {
  OPEN("its calls have failed, or somebody has opened it"),
  HALF_OPEN("it admits only probes"),
  FORCED("an operator has forced the circuit open"),
  SUSPENDED("the cluster has suspended this client, because its calls fail"),
  RAMP("the circuit has just closed, and allows only a part of the calls"),
  HOLD("the calls of this client have failed, and the cluster has not answered yet"),
  OFFLINE("this client decides without the cluster"),
  SHEDDING("the cluster admits only a part of the calls");

  private final String explanation;

  RejectionKind(String explanation) {
    this.explanation = explanation;
  }

  /**
   * Returns whether this cause is just the circuit's state. A rejection names the state anyway, so
   * its message then needs no cause.
   */
  public boolean isState() {
    return this == OPEN || this == HALF_OPEN;
  }

  /**
   * Returns the explanation. It never quotes the text of a failure, which can be private. For
   * shedding, it is the reason in the view. That is safe, because the cluster writes that text
   * itself.
   */
  public String explain(View view) {
    return this == SHEDDING
        ? view.json.object("shedding").text("reason", explanation)
        : explanation;
  }
}
