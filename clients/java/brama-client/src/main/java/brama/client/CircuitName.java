package brama.client;

import brama.client.internal.base.LogText;
import java.io.Serializable;

/**
 * Names a circuit in the cluster. Each part has at most 255 bytes, and no control characters.
 *
 * @param scope empty for none
 * @param identifier not empty
 */
public record CircuitName(String scope, String identifier) implements Serializable {
  /** Is for logs, so it escapes control characters and those that set the direction of text. */
  @Override
  public String toString() {
    return LogText.escape(scope.isEmpty() ? identifier : scope + " / " + identifier);
  }
}
