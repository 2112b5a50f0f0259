package brama.client.internal.transport;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.Arrays;
import java.util.Base64;
import org.junit.jupiter.api.Test;

class PrivateKeysTest {
  @Test
  void theFormatsOfCertManagerAreRead() throws Exception {
    // The older format is the last field of PKCS #8, and begins at this offset.
    assertIsRead("RSA", 2048, 26);
    assertIsRead("EC", 256, 28);
    assertIsRead("EC", 384, 25);
    assertIsRead("EC", 521, 25);
  }

  @Test
  void anUnusableKeyIsRefused() throws Exception {
    KeyPair pair = generate("EC", 256);
    byte[] key = pair.getPrivate().getEncoded();
    for (String pem :
        new String[] {pem("RSA ", key), pem("ENCRYPTED ", key), pem("EC ", new byte[3])}) {
      assertThrows(GeneralSecurityException.class, () -> read(pem, pair));
    }
  }

  private static void assertIsRead(String algorithm, int bits, int offset) throws Exception {
    KeyPair pair = generate(algorithm, bits);
    byte[] key = pair.getPrivate().getEncoded();
    String older = pem(algorithm + " ", Arrays.copyOfRange(key, offset, key.length));
    assertArrayEquals(key, read(older, pair));
    assertArrayEquals(key, read(pem("", key), pair));
    assertEquals("certificate", PrivateKeys.removeFrom(older + "certificate"));
  }

  private static byte[] read(String pem, KeyPair pair) throws GeneralSecurityException {
    return PrivateKeys.read(PrivateKeys.find(pem), pair.getPublic()).getEncoded();
  }

  private static KeyPair generate(String algorithm, int bits) throws GeneralSecurityException {
    var generator = KeyPairGenerator.getInstance(algorithm);
    generator.initialize(bits);
    return generator.generateKeyPair();
  }

  private static String pem(String kind, byte[] key) {
    String label = kind + "PRIVATE KEY-----";
    return "-----BEGIN "
        + label
        + "\n"
        + Base64.getMimeEncoder().encodeToString(key)
        + "\n-----END "
        + label;
  }
}
