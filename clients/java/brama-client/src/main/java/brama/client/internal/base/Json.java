package brama.client.internal.base;

import brama.client.CircuitName;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * Reads and writes JSON, as maps, lists, texts, {@code Long}, {@code Double} and {@code Boolean}.
 * An instance is an object, in which a null or a value of another type is an absent field.
 */
public record Json(Map<String, Object> map) {
  public static final Json EMPTY = new Json(Map.of());

  private static final int CONTAINER_WEIGHT = 25;

  /** Takes names and values in turn, and leaves out each null. */
  public static Json of(@Nullable Object... fields) {
    var json = new Json(new LinkedHashMap<>());
    for (int i = 0; i < fields.length; i += 2) {
      json.put(String.valueOf(fields[i]), fields[i + 1]);
    }
    return json;
  }

  public static Json of(CircuitName name) {
    return of(
        "scope", name.scope().isEmpty() ? null : name.scope(), "identifier", name.identifier());
  }

  public static String nameOf(Enum<?> value) {
    return value.name().toLowerCase(Locale.ROOT);
  }

  public Json put(String field, @Nullable Object value) {
    if (value != null) {
      map.put(field, value instanceof Json json ? json.map : value);
    }
    return this;
  }

  /** Is {@link #put} for a count, of which a message leaves out 0. */
  public Json count(String field, long count) {
    return count == 0 ? this : put(field, count);
  }

  public boolean has(String field) {
    return map.get(field) != null;
  }

  public boolean is(String field) {
    return map.get(field) instanceof Boolean value && value;
  }

  public long integer(String field, long absent) {
    return map.get(field) instanceof Number number ? number.longValue() : absent;
  }

  public double number(String field, double absent) {
    return map.get(field) instanceof Number number ? number.doubleValue() : absent;
  }

  public @Nullable String text(String field) {
    return map.get(field) instanceof String text ? text : null;
  }

  public String text(String field, String absent) {
    return map.get(field) instanceof String text ? text : absent;
  }

  public <T extends Enum<T>> T choice(String field, T absent) {
    for (T value : absent.getDeclaringClass().getEnumConstants()) {
      if (value.name().equalsIgnoreCase(text(field))) {
        return value;
      }
    }
    return absent;
  }

  public CircuitName name() {
    return new CircuitName(object("name").text("scope", ""), object("name").text("identifier", ""));
  }

  public Json object(String field) {
    return wrap(map.get(field));
  }

  public List<?> list(String field) {
    return map.get(field) instanceof List<?> list ? list : List.of();
  }

  public List<Json> objects(String field) {
    return list(field).stream().map(Json::wrap).toList();
  }

  @SuppressWarnings("unchecked") // All maps in here have texts as keys.
  private static Json wrap(@Nullable Object value) {
    if (value instanceof Json json) {
      return json;
    }
    return value instanceof Map<?, ?> map ? new Json((Map<String, Object>) map) : EMPTY;
  }

  /**
   * Returns the length of the text, or more if it has many objects and lists, which a node limits.
   */
  public static int weigh(Object value) {
    String text = write(value);
    int containers = 0;
    for (int i = 0; i < text.length(); i++) {
      containers += text.charAt(i) == '{' || text.charAt(i) == '[' ? 1 : 0;
    }
    return Math.max(text.length(), CONTAINER_WEIGHT * containers);
  }

  public static String write(Object value) {
    var out = new StringBuilder();
    write(value, out);
    return out.toString();
  }

  private static void write(Object value, StringBuilder out) {
    switch (value) {
      case Json _, Map<?, ?> _ -> {
        String comma = "";
        out.append('{');
        for (var field : wrap(value).map.entrySet()) {
          write(field.getKey(), out.append(comma));
          write(field.getValue(), out.append(':'));
          comma = ",";
        }
        out.append('}');
      }
      case Collection<?> list -> {
        String comma = "";
        out.append('[');
        for (Object entry : list) {
          write(entry, out.append(comma));
          comma = ",";
        }
        out.append(']');
      }
      case String text -> {
        out.append('"');
        int written = 0;
        for (int i = 0; i < text.length(); i++) {
          char c = text.charAt(i);
          if (c < ' ' || c == '"' || c == '\\') {
            out.append(text, written, i).append('\\');
            out.append(c < ' ' ? "u" + HexFormat.of().toHexDigits(c) : c);
            written = i + 1;
          }
        }
        out.append(text.substring(written)).append('"');
      }
      case null, default -> out.append(value);
    }
  }

  /** Throws an {@link IllegalArgumentException} unless the text is one object. */
  public static Json parse(String text) {
    var parser = new Parser(text);
    Object value = parser.value(0);
    parser.expect(value instanceof Map && text.substring(parser.at).isBlank());
    return wrap(value);
  }

  private static final class Parser {
    private static final int MAX_DEPTH = 64;

    private final String text;
    private int at;

    Parser(String text) {
      this.text = text;
    }

    @Nullable Object value(int depth) {
      expect(depth < MAX_DEPTH);
      if (take('{')) {
        Json object = of();
        while (!take('}')) {
          expect((take(',') || object.map.isEmpty()) && take('"'));
          String field = string();
          expect(take(':'));
          object.put(field, value(depth + 1));
        }
        return object.map;
      }
      if (take('[')) {
        var list = new ArrayList<@Nullable Object>();
        while (!take(']')) {
          expect(list.isEmpty() || take(','));
          list.add(value(depth + 1));
        }
        return list;
      }
      return take('"') ? string() : word();
    }

    private @Nullable Object word() {
      int start = at;
      while (at < text.length() && ",]} \t\r\n".indexOf(text.charAt(at)) < 0) {
        at++;
      }
      String word = text.substring(start, at);
      if (word.equals("null")) {
        return null;
      } else if (word.equals("true") || word.equals("false")) {
        return word.equals("true");
      } else if (word.length() < 19
          && word.chars().allMatch(c -> c == '-' || Character.isDigit(c))) {
        return Long.valueOf(word);
      }
      return Double.valueOf(word);
    }

    private String string() {
      int start = at;
      int end = text.indexOf('"', start);
      if (end >= 0 && text.indexOf('\\', start, end) < 0) {
        at = end + 1;
        return text.substring(start, end);
      }
      var out = new StringBuilder();
      for (char c = next(); c != '"'; c = next()) {
        if (c != '\\') {
          out.append(c);
        } else if (next() == 'u') {
          expect(at + 4 <= text.length());
          out.append((char) HexFormat.fromHexDigits(text, at, at + 4));
          at += 4;
        } else {
          int escape = "\"\\/bfnrt".indexOf(text.charAt(at - 1));
          expect(escape >= 0);
          out.append("\"\\/\b\f\n\r\t".charAt(escape));
        }
      }
      return out.toString();
    }

    private char next() {
      expect(at < text.length());
      return text.charAt(at++);
    }

    private boolean take(char wanted) {
      char c = next();
      while (c <= ' ') {
        c = next();
      }
      at -= c == wanted ? 0 : 1;
      return c == wanted;
    }

    void expect(boolean holds) {
      if (!holds) {
        throw new IllegalArgumentException("invalid JSON at character " + at);
      }
    }
  }
}
