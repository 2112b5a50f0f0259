package brama.spring;

import brama.client.BramaClient;
import brama.client.ClientBuilder;

/** A bean that sets what no property of the {@link BramaClient} can, such as an SSLContext. */
@FunctionalInterface
public interface BramaClientCustomizer {
  /** Changes the builder, which has the properties already. */
  void customize(ClientBuilder builder);
}
