package brama.client.internal.base;

import brama.client.CircuitName;
import brama.client.Outcome;
import java.time.Duration;

/** The program's listener for the outcome of each call. */
public interface CallHook {
  void onCall(CircuitName circuit, Outcome outcome, Duration duration);
}
