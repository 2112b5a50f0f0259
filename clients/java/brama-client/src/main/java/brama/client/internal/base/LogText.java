package brama.client.internal.base;

import java.util.HexFormat;
import java.util.regex.Pattern;

/** Makes a text from outside safe for a log. */
public final class LogText {
  private static final Pattern UNSAFE =
      Pattern.compile("[\\p{Cc}\\x{61c}\\x{200e}\\x{200f}\\x{2028}-\\x{202e}\\x{2066}-\\x{2069}]");

  private LogText() {}

  /** Escapes the characters that can forge a line of a log, or reverse its text. */
  public static String escape(String text) {
    return UNSAFE
        .matcher(text)
        .replaceAll(found -> "\\\\u" + HexFormat.of().toHexDigits(found.group().charAt(0)));
  }
}
