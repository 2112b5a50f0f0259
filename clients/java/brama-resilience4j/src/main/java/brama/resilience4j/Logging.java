package brama.resilience4j;

import brama.client.CircuitName;

/** Has the adapter's logger. */
final class Logging {
  static final System.Logger LOG = System.getLogger("brama.resilience4j");

  private Logging() {}

  static String label(String breaker) {
    return "CircuitBreaker '" + new CircuitName("", breaker) + "'";
  }
}
