package brama.client;

/** The state of a circuit. */
public enum State {
  CLOSED,
  OPEN,
  HALF_OPEN
}
