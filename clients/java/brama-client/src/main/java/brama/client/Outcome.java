package brama.client;

/** How a call has counted. */
public enum Outcome {
  SUCCESS,
  FAILURE,
  IGNORED,
  REJECTED
}
