package brama.client.internal.outcome;

import java.util.List;
import java.util.Map;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * Removes secrets from the text of an error and shortens it, because the whole fleet can read a
 * failure's reason. See "Reasons" in protocol.md.
 */
public final class Reason {
  private static final int MAX_LINE = 2048;
  private static final int MAX_REASON = 1024;
  private static final int MAX_DECODINGS = 4;

  private static final Pattern CONTROL = Pattern.compile("[\\p{Cc}\\p{Cs}]");
  private static final Pattern WORD = Pattern.compile("[^ ]+");
  private static final Pattern HOST = Pattern.compile("(\\[[^\\]]*]|[^:]*)(:[0-9]*)?");
  private static final Pattern ENCODED = Pattern.compile("(?i)%(2[35F]|3[ABDF]|40)|\\\\/");
  private static final Pattern LOGIN =
      Pattern.compile("(?s)^([^:]*?)[\\w.-]*+:.*@(?=(?:tcp[46]?|unix)\\()");

  // The groups are possessive, or each character of a text would take a frame of the stack.
  private static final String QUOTED = "\"(?:[^\"\\\\]|\\\\.?)*+\"?|'(?:[^'\\\\]|\\\\.?)*+'?";
  private static final Map<String, String> NAMES =
      Map.of(
          "KEY",
              "password|passwd|pwd|passphrase|secret|token|(?:api|access|secret|private)[-_]?key",
          "HEADER", "authorization|cookie",
          "FIELD", "auth|bearer|credentials?|userinfo|query",
          "CLOSED",
              "(?:b|~c|Some)?(?:" + QUOTED + "|[\\[{(](?:" + QUOTED + "|[^\\]})\"'])*+[\\]})]?)",
          "BARE", "[^ ]*[^ )\\]}>.,;:'\"\\\\]",
          "IS", "(?:\\\\?[\"'])? *(?:=>|=|:) *");
  private static final List<Pattern> LABELS =
      Stream.of(
              "(Command )'(?:.*'( (?:returned|timed out|died) )|.*)",
              "(Command failed: |\\[SQL: |\\[parameters: |input_value=).+",
              "(?i)((?:KEY|HEADER|FIELD)(?:IS|[\"'], *)|:bearer, *|header value:? |Headers\\.\\w+: )CLOSED",
              "(?i)((?:HEADER)IS)(?:\\*\\*\\*|[^ ].*)",
              "(?i)/token[\"']?: |(?:KEY)::|((?:KEY)IS)(?:\\*\\*\\*|BARE)",
              "(?i)((?:(?<!\\w)bearer|--password|--token) +)(?:\\*\\*\\*|CLOSED|BARE)")
          .map(Reason::compile)
          .toList();

  private Reason() {}

  private static Pattern compile(String label) {
    for (var name : NAMES.entrySet()) {
      label = label.replace(name.getKey(), "(?:" + name.getValue() + ")");
    }
    return Pattern.compile(label, Pattern.DOTALL);
  }

  private static String mask(MatchResult match) {
    return match.group(1) == null ? "$0" : match.groupCount() > 1 ? "$1***$2" : "$1***";
  }

  public static String clean(String text) {
    String line = firstLine(text);
    String reason = cut(line, MAX_LINE);
    boolean whole = reason.length() == line.length();
    reason = CONTROL.matcher(reason).replaceAll(" ");
    // Only the missing end of the last word could show that it is a password.
    reason = whole ? reason : reason.substring(0, reason.lastIndexOf(' ') + 1);
    reason =
        WORD.matcher(reason)
            .replaceAll(word -> Matcher.quoteReplacement(cleanWord(word.group(), MAX_DECODINGS)));
    for (Pattern label : LABELS) {
      reason = label.matcher(reason).replaceAll(Reason::mask);
    }
    reason = cut(reason, MAX_REASON);
    return reason.substring(0, endBefore(reason, " "));
  }

  /** Returns whether the text is whole, and has no control characters. */
  public static boolean isPlain(String text) {
    for (int i = 0; i < text.length(); i++) {
      if (text.charAt(i) < ' ' || text.charAt(i) > '~') {
        return !CONTROL.matcher(text).find();
      }
    }
    return true;
  }

  static String className(String text) {
    String name = cut(text, 64);
    return isPlain(name) ? name : CONTROL.matcher(name).replaceAll(" ");
  }

  /** Returns the whole characters in the first {@code bytes} of UTF-8. */
  static String cut(String text, int bytes) {
    if (text.length() <= bytes / 3) {
      return text;
    }
    int end = 0;
    for (int used = 0; end < text.length(); end = text.offsetByCodePoints(end, 1)) {
      int c = text.codePointAt(end);
      used += c < 0x80 ? 1 : c < 0x800 ? 2 : c < 0x10000 ? 3 : 4;
      if (used > bytes) {
        break;
      }
    }
    return text.substring(0, end);
  }

  /** Returns a text with the same first line that is short enough to be kept. */
  static String bounded(String text) {
    return text.length() <= MAX_LINE ? text : firstLine(text);
  }

  static String firstLine(String text) {
    int start = 0;
    while (start < text.length() && " \t\r\n".indexOf(text.charAt(start)) >= 0) {
      start++;
    }
    String head = text.substring(start, Math.min(text.length(), start + MAX_LINE + 1));
    return head.substring(0, firstOf(head, "\r\n", 0));
  }

  private static String cleanWord(String word, int decodings) {
    if (firstOf(word, "/%@", 0) == word.length()) {
      return word;
    }
    int end = endBefore(word, ")]}>.,;:!?#'\"`\\");
    String plain = withoutQuery(withoutUsers(word.substring(0, end)));
    plain =
        (plain.contains("(") ? LOGIN.matcher(plain).replaceFirst("$1") : plain)
            + word.substring(end);
    String decoded = ENCODED.matcher(plain).replaceAll(Reason::decode);
    if (decodings == 0 || decoded.equals(plain)) {
      return plain;
    }
    String cleaned = cleanWord(decoded, decodings - 1);
    return cleaned.equals(decoded) ? plain : cleaned;
  }

  private static String decode(MatchResult code) {
    return code.group(1) == null ? "/" : Character.toString(Integer.parseInt(code.group(1), 16));
  }

  private static String withoutUsers(String word) {
    var kept = new StringBuilder();
    int index = 0;
    for (int scheme = word.indexOf("://"); scheme >= 0; scheme = word.indexOf("://", index)) {
      kept.append(word, index, scheme + 3);
      int end = firstOf(word, "/?#", scheme + 3);
      index = Math.max(scheme + 3, word.lastIndexOf('@', end) + 1);
      // A password can have a `/`, `?` or `#`. Then what looks like the port is no number.
      if (!HOST.matcher(word.substring(index, end)).matches()) {
        index = Math.max(index, word.lastIndexOf('@') + 1);
      }
    }
    return kept + word.substring(index);
  }

  private static String withoutQuery(String word) {
    int scheme = word.indexOf("://");
    String url = scheme < 0 ? word : word.substring(0, firstOf(word, "?#;", scheme));
    int query = url.indexOf('?');
    return url.lastIndexOf('/', query) >= 0 && url.indexOf('=', query) >= 0
        ? url.substring(0, query)
        : url;
  }

  /** Returns the index of the first of these characters, or the length. */
  private static int firstOf(String text, String characters, int from) {
    int index = from;
    while (index < text.length() && characters.indexOf(text.charAt(index)) < 0) {
      index++;
    }
    return index;
  }

  /** Returns the length of the text without these characters at its end. */
  private static int endBefore(String text, String characters) {
    int end = text.length();
    while (end > 0 && characters.indexOf(text.charAt(end - 1)) >= 0) {
      end--;
    }
    return end;
  }
}
