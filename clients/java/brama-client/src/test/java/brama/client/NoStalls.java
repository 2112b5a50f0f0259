package brama.client;

import brama.client.internal.api.Client;

/** Clients that find no stall, so that a busy machine excuses no timeout and resets nothing. */
final class NoStalls {
  private NoStalls() {}

  static Client build(ClientBuilder builder) {
    Client client = builder.assemble();
    client.runtime.stalls.enabled = false;
    return client.start();
  }
}
