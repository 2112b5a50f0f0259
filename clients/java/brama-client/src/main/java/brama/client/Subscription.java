package brama.client;

/** A listener that gets events until it is closed. */
public interface Subscription extends AutoCloseable {
  /** Removes the listener. Never blocks. */
  @Override
  void close();
}
