package brama.client.internal.transport;

import java.io.ByteArrayOutputStream;
import java.math.BigInteger;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Arrays;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads a private key in PKCS #8, PKCS #1 or SEC 1 from PEM. The JDK reads only the first. */
final class PrivateKeys {
  private static final Pattern KEY =
      Pattern.compile("-----BEGIN (?:(RSA|EC) )?PRIVATE KEY-----([^-]+)-----END [A-Z ]+-----");

  /** OpenSSL writes this block before an EC key. */
  private static final Pattern CURVE =
      Pattern.compile("-----BEGIN EC PARAMETERS-----[^-]+-----END EC PARAMETERS-----");

  // The tags of DER, and its mark of a length that has further bytes.
  private static final int INTEGER = 0x02;
  private static final int OCTET_STRING = 0x04;
  private static final int SEQUENCE = 0x30;
  private static final int LONG_LENGTH = 0x80;

  private PrivateKeys() {}

  /** Returns the first key of the text, for {@link #read}. */
  static Matcher find(String pem) throws InvalidKeySpecException {
    Matcher key = KEY.matcher(pem);
    if (!key.find()) {
      throw new InvalidKeySpecException(
          "the key must be PEM without a password; `openssl pkcs8 -topk8 -nocrypt` converts it");
    }
    return key;
  }

  /**
   * Decodes the key. {@code certified} is the key of the certificate, which names the algorithm and
   * the curve.
   */
  static PrivateKey read(Matcher key, PublicKey certified) throws GeneralSecurityException {
    byte[] encoded = Base64.getMimeDecoder().decode(key.group(2));
    String algorithm = key.group(1);
    if (algorithm != null) {
      if (!certified.getAlgorithm().startsWith(algorithm)) {
        throw new InvalidKeySpecException(
            "the certificate is not that of an " + algorithm + " key");
      }
      byte[] version = encode(INTEGER, new byte[1]);
      encoded =
          encode(
              SEQUENCE, version, firstField(certified.getEncoded()), encode(OCTET_STRING, encoded));
    }
    return KeyFactory.getInstance(certified.getAlgorithm())
        .generatePrivate(new PKCS8EncodedKeySpec(encoded));
  }

  static String removeFrom(String pem) {
    return CURVE.matcher(KEY.matcher(pem).replaceAll("")).replaceAll("");
  }

  /** Returns the first field of a DER sequence. The JDK has encoded that, so it is valid. */
  private static byte[] firstField(byte[] sequence) {
    int start = 2 + furtherBytes(sequence[1]);
    int further = furtherBytes(sequence[start + 1]);
    int length =
        further == 0
            ? sequence[start + 1]
            : new BigInteger(1, sequence, start + 2, further).intValue();
    return Arrays.copyOfRange(sequence, start, start + 2 + further + length);
  }

  private static int furtherBytes(byte length) {
    return Math.max(Byte.toUnsignedInt(length) - LONG_LENGTH, 0);
  }

  private static byte[] encode(int tag, byte[]... fields) {
    int length = Arrays.stream(fields).mapToInt(field -> field.length).sum();
    int bytes = Math.max(Integer.BYTES - Integer.numberOfLeadingZeros(length) / Byte.SIZE, 1);
    var out = new ByteArrayOutputStream();
    out.write(tag);
    if (length >= LONG_LENGTH) {
      out.write(LONG_LENGTH + bytes);
    }
    for (int i = bytes - 1; i >= 0; i--) {
      out.write(length >> (i * Byte.SIZE));
    }
    Arrays.stream(fields).forEach(out::writeBytes);
    return out.toByteArray();
  }
}
