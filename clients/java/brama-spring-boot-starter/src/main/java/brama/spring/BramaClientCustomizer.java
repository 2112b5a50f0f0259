package brama.spring;

import brama.client.ClientBuilder;
import brama.client.BramaClient;

/** A bean that sets what no property of the {@link BramaClient} can, such as an SSLContext. */
@FunctionalInterface
public interface BramaClientCustomizer {
  /** Changes the builder, which has the properties already. */
  void customize(ClientBuilder builder);
}
