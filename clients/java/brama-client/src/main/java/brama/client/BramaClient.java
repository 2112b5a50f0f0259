package brama.client;

import java.time.Duration;
import java.util.function.Consumer;

/**
 * The link of a process to a cluster. Make one for each process. Trouble with the cluster fails no
 * guarded call. The threads of a client are daemons.
 */
public interface BramaClient extends AutoCloseable {
  /** Returns a client with the settings of the variables {@code BRAMA_*}. */
  static BramaClient create() {
    return builder().build();
  }

  /** Returns a builder. What it does not set comes from the variables {@code BRAMA_*}. */
  static ClientBuilder builder() {
    return new ClientBuilder();
  }

  /** Returns the circuit of this name, without a scope and without a policy. Never blocks. */
  default Circuit circuit(String name) {
    return circuitBuilder(name).build();
  }

  /** Returns a builder for a circuit with options. */
  CircuitBuilder circuitBuilder(String name);

  /**
   * Calls {@code listener} with each event of the cluster that {@code filter} chooses, in order, on
   * a thread of the client. It resumes on any node, without lost or repeated events. This method
   * waits for the first answer, at most for the client's timeout.
   *
   * @throws ClusterException if the cluster refuses the subscription
   */
  Subscription subscribe(EventFilter filter, Consumer<Event> listener);

  /** Returns how the client is doing. Never blocks, and also works after {@link #close()}. */
  Health health();

  /** Is {@link #flush(Duration)} with the client's timeout. */
  boolean flush();

  /**
   * Waits until the cluster has all outcomes so far, and the circuits show their effect. It gives
   * the listeners of these changes up to 250 ms to run.
   *
   * @return false if the time has passed, the thread is interrupted, or outcomes were dropped
   */
  boolean flush(Duration timeout);

  /** Is {@link #close(Duration)} with the client's timeout. */
  @Override
  void close();

  /**
   * Reports the last outcomes, also on an interrupted thread, and stops all threads. It gives up
   * early if all nodes refuse connections. Afterwards each circuit decides in the process.
   *
   * @return whether the cluster has all outcomes. {@link #health()} counts the others
   */
  boolean close(Duration timeout);
}
