package brama.client.internal.transport;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.internal.base.Clock;
import java.io.FilterInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.Proxy;
import java.net.Socket;
import java.net.SocketAddress;

/**
 * A socket that knows since when it waits for its node. A cold JVM needs far longer for its own
 * part of a request or a handshake, which must not count as the node's silence.
 */
final class TimedSocket extends Socket {
  private final Network network;
  private volatile long waitsSince = NEVER;

  TimedSocket(Network network) {
    super(Proxy.NO_PROXY); // Proxies that the JVM has for the program's requests do not apply.
    this.network = network;
  }

  long silentFor(long now) {
    long since = waitsSince;
    return Math.max(now - since - network.stalls.stalledSince(since), 0);
  }

  @Override
  public void connect(SocketAddress address, int timeout) throws IOException {
    beginWait();
    try {
      super.connect(address, timeout);
    } finally {
      endWait();
    }
  }

  @Override
  public InputStream getInputStream() throws IOException {
    // Buffers and TLS read only with this method.
    return new FilterInputStream(super.getInputStream()) {
      @Override
      public int read(byte[] buffer, int offset, int length) throws IOException {
        beginWait();
        try {
          return super.read(buffer, offset, length);
        } finally {
          endWait();
        }
      }
    };
  }

  private void beginWait() {
    waitsSince = Clock.read();
    network.warmUp.onStep();
  }

  private void endWait() {
    waitsSince = NEVER;
    network.warmUp.onStep();
  }
}
