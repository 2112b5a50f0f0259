package brama.resilience4j;

/** Has the adapter's logger. */
final class Logging {
  static final System.Logger LOG = System.getLogger("brama.resilience4j");

  private Logging() {}
}
