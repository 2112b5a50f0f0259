package brama.client.internal.transport;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.util.Objects.requireNonNull;

import brama.client.internal.base.Checks;
import brama.client.internal.base.Settings;
import brama.client.internal.base.Settings.Endpoint;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/** What proves the client's identity. All failures are an {@link IllegalArgumentException}. */
public final class Credentials {
  final Tls tls;

  private final Settings settings;

  /** Checks that the files can be used, and that no secret goes over a plain connection. */
  public Credentials(Settings settings) {
    this.settings = settings;
    tls = new Tls(settings);
    if (!settings.endpoints.isEmpty()) {
      check(settings.endpoints);
    }
  }

  private void check(List<Endpoint> endpoints) {
    String hint = " needs an encrypted connection: set BRAMA_CA, or use https://";
    Checks.require(
        token().isEmpty() || endpoints.stream().allMatch(Endpoint::keepsSecrets), "a token" + hint);
    if (endpoints.stream().anyMatch(Endpoint::tls)) {
      requireNonNull(tls.context());
    } else {
      Checks.require(settings.cert == null, "a certificate" + hint);
    }
  }

  public String token() {
    String text = (settings.tokenFile == null ? settings.token : read(settings.tokenFile)).strip();
    Checks.require(
        text.matches("[ -~]*"), "the token must be one line, as `brama token create` prints it");
    return text;
  }

  static String read(Path file) {
    try {
      return Files.readString(file, ISO_8859_1);
    } catch (IOException error) {
      throw new IllegalArgumentException("cannot read a file of the credentials: " + error, error);
    }
  }
}
