package brama.client;

/** What an operator has decided about the calls of a circuit, whatever its state is. */
public enum Mode {
  NORMAL,
  FORCED_OPEN,
  FORCED_CLOSED,
  METRICS_ONLY
}
