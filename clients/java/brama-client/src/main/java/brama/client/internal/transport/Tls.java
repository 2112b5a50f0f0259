package brama.client.internal.transport;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNullElse;

import brama.client.internal.base.Checks;
import brama.client.internal.base.Settings;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.stream.Stream;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import org.jspecify.annotations.Nullable;

/**
 * Makes the TLS context from the PEM files. All failures are an {@link IllegalArgumentException}.
 */
public final class Tls {
  private final @Nullable Path ca;
  private final @Nullable Path cert;
  private final @Nullable Path key;
  private final @Nullable SSLContext given;

  /** The context of the files, with their content. Making one takes a cold JVM a long time. */
  private Map.@Nullable Entry<List<String>, SSLContext> made;

  public Tls(Settings settings) {
    ca = settings.ca;
    cert = settings.cert;
    key = settings.key;
    given = settings.sslContext;
  }

  /**
   * Returns the context. It is never the default context of the JVM, in which other code can have
   * turned checks off.
   */
  public SSLContext context() {
    if (given != null) {
      return given;
    }
    List<Path> files = Stream.of(ca, cert, key).filter(Objects::nonNull).toList();
    List<String> content = files.stream().map(Credentials::read).toList();
    try {
      synchronized (this) {
        if (made == null || !made.getKey().equals(content)) {
          SSLContext tls = SSLContext.getInstance("TLS");
          tls.init(cert == null ? null : identity(cert), ca == null ? null : trust(ca), null);
          made = Map.entry(content, tls);
        }
        return made.getValue();
      }
    } catch (GeneralSecurityException | IOException error) {
      throw new IllegalArgumentException(
          "cannot use the PEM files " + files + ": " + error.getMessage(), error);
    }
  }

  private static TrustManager[] trust(Path file) throws GeneralSecurityException, IOException {
    KeyStore store = emptyStore("PKCS12");
    for (Certificate certificate : certificates(file)) {
      store.setCertificateEntry("ca" + store.size(), certificate);
    }
    var factory = TrustManagerFactory.getInstance("PKIX");
    factory.init(store);
    return factory.getTrustManagers();
  }

  private KeyManager[] identity(Path file) throws GeneralSecurityException, IOException {
    Matcher pem = PrivateKeys.find(Credentials.read(requireNonNullElse(key, file)));
    Certificate[] chain = certificates(file);
    PrivateKey secret = PrivateKeys.read(pem, chain[0].getPublicKey());
    // The store is only in memory, and PKCS12 would derive a key for each connection.
    KeyStore store = emptyStore("JKS");
    store.setKeyEntry("client", secret, new char[0], chain);
    var factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    factory.init(store, new char[0]);
    return factory.getKeyManagers();
  }

  private static KeyStore emptyStore(String type) throws GeneralSecurityException, IOException {
    KeyStore store = KeyStore.getInstance(type);
    store.load(null, null);
    return store;
  }

  private static Certificate[] certificates(Path file) throws GeneralSecurityException {
    var pem =
        new ByteArrayInputStream(
            PrivateKeys.removeFrom(Credentials.read(file)).strip().getBytes(UTF_8));
    var found = CertificateFactory.getInstance("X.509").generateCertificates(pem);
    Checks.require(!found.isEmpty(), file + " has no certificate");
    return found.toArray(new Certificate[0]);
  }
}
