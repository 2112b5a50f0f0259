package brama.client;

import java.lang.reflect.Field;
import java.lang.reflect.Member;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * Reads the parts of unknown objects. The name {@code statuscode} stands for the public {@code
 * getStatusCode()}, {@code statusCode()} and {@code status_code}. What throws is absent.
 */
final class Shapes {
  /** A getter of a raw body can read it from the network. */
  private static final Pattern RAW_BODY =
      Pattern.compile("body String|\\w+ (void|byte\\[]|ByteBuffer|\\w*InputStream|\\w*Reader)");

  private static final int MAX_ENTRIES = 128;

  // A value of a type of this library would keep its class loader alive after a redeployment.
  private static final ClassValue<Map<String, Member>> MEMBERS =
      new ClassValue<>() {
        @Override
        protected Map<String, Member> computeValue(Class<?> type) {
          var members = new HashMap<String, Member>();
          for (Field field : type.getFields()) {
            if (isPart(field) && field.trySetAccessible()) {
              members.put(plain(field.getName()), field);
            }
          }
          // A module can hide a class, and export only its interface.
          Stream<Class<?>> parent = Stream.ofNullable(type.getSuperclass());
          Stream.concat(parent, Stream.of(type.getInterfaces()))
              .forEach(each -> members.putAll(get(each)));
          for (Method method : type.getMethods()) {
            String name = isPart(method) ? nameOf(method) : null;
            if (name != null && method.trySetAccessible()) {
              members.put(name, method);
            }
          }
          return Map.copyOf(members);
        }
      };

  private Shapes() {}

  /** Returns whether an error is known to have no parts, as those of the JDK. */
  static boolean isBare(Throwable error) {
    return membersOf(error).isEmpty();
  }

  /** Returns a getter's result, a field, or the entry of a map. */
  static @Nullable Object part(Object owner, String name) {
    try {
      if (owner instanceof Map<?, ?> map) {
        return unwrap(entry(map, name));
      }
      Member member = membersOf(owner).get(name);
      return unwrap(
          member instanceof Field field
              ? field.get(owner)
              : member instanceof Method getter ? getter.invoke(owner) : null);
    } catch (Throwable broken) {
      return null;
    }
  }

  /** Returns the result of a method that takes a key. */
  static @Nullable Object lookUp(Object owner, String method, String key) {
    try {
      return membersOf(owner).get(method + "(key)") instanceof Method lookUp
          ? unwrap(lookUp.invoke(owner, key))
          : null;
    } catch (Throwable broken) {
      return null;
    }
  }

  private static Map<String, Member> membersOf(Object owner) {
    try {
      return MEMBERS.get(owner.getClass());
    } catch (LinkageError | SecurityException unreadable) {
      return Map.of();
    }
  }

  private static @Nullable Object entry(Map<?, ?> map, String name) {
    var entries = map.entrySet().iterator();
    for (int i = 0; i < MAX_ENTRIES && entries.hasNext(); i++) {
      var entry = entries.next();
      if (entry.getKey() instanceof String key
          && key.length() <= 2 * name.length()
          && key.replace("_", "").equalsIgnoreCase(name)) {
        return entry.getValue();
      }
    }
    return null;
  }

  private static @Nullable Object unwrap(@Nullable Object value) {
    return value instanceof Optional<?> optional ? optional.orElse(null) : value;
  }

  private static boolean isPart(Member member) {
    String owner = member.getDeclaringClass().getName();
    return !Modifier.isStatic(member.getModifiers())
        && !member.getName().startsWith("_")
        && (!owner.startsWith("java.") || owner.startsWith("java.net.http."));
  }

  private static @Nullable String nameOf(Method method) {
    String name = plain(method.getName());
    if (method.getParameterCount() == 0) {
      String result = method.getReturnType().getSimpleName();
      return RAW_BODY.matcher(name + " " + result).matches() ? null : name;
    }
    Class<?> key = method.getParameterTypes()[0];
    boolean takesKey = key == String.class || key == CharSequence.class;
    return takesKey && method.getParameterCount() == 1 ? name + "(key)" : null;
  }

  private static String plain(String name) {
    boolean isGetter = name.startsWith("get") && name.length() > 3;
    return name.substring(isGetter ? 3 : 0).replace("_", "").toLowerCase(Locale.ROOT);
  }
}
