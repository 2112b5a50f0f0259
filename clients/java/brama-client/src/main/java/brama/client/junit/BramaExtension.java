package brama.client.junit;

import brama.client.BramaClient;
import java.util.Map;
import java.util.Objects;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Gives each test a standalone {@link BramaClient} of its own, as a parameter of the test or of its
 * {@code @BeforeEach} and {@code @AfterEach} methods. Its circuits begin closed, whatever variables
 * are set, so tests can run in parallel. A constructor or {@code @BeforeAll} method gets one for
 * the class. The extension closes them.
 */
public final class BramaExtension
    implements ParameterResolver, AfterEachCallback, AfterAllCallback {
  /** For JUnit. */
  public BramaExtension() {}

  @Override
  public boolean supportsParameter(ParameterContext parameter, ExtensionContext test) {
    return parameter.getParameter().getType() == BramaClient.class;
  }

  @Override
  @SuppressWarnings("deprecation") // Spring Boot 3.5 has JUnit 5, which lacks computeIfAbsent.
  public BramaClient resolveParameter(ParameterContext parameter, ExtensionContext test) {
    return Objects.requireNonNull(
        store(test)
            .getOrComputeIfAbsent(
                test.getUniqueId(),
                id -> BramaClient.builder().variables(Map.of()).standalone(true).build(),
                BramaClient.class));
  }

  @Override
  public void afterEach(ExtensionContext test) {
    BramaClient client = store(test).remove(test.getUniqueId(), BramaClient.class);
    if (client != null) {
      client.close();
    }
  }

  @Override
  public void afterAll(ExtensionContext tests) {
    afterEach(tests);
  }

  private static ExtensionContext.Store store(ExtensionContext test) {
    return test.getStore(ExtensionContext.Namespace.create(BramaExtension.class));
  }
}
