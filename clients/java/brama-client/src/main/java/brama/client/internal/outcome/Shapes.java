package brama.client.internal.outcome;

import brama.client.internal.base.Types;
import java.lang.reflect.Field;
import java.lang.reflect.Member;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * Reads the properties of objects from unknown libraries by reflection. The name {@code statuscode}
 * matches the public {@code getStatusCode()}, {@code statusCode()} and {@code status_code}. A
 * property that throws counts as absent.
 *
 * <p>An application's getter can have side effects, such as consuming a body. So the field behind
 * it is read instead. See "Facts" in protocol.md.
 */
final class Shapes {
  /** A getter of a raw body can read it from the network. */
  private static final Pattern RAW_BODY =
      Pattern.compile("body String|\\w+ (void|byte\\[]|ByteBuffer|\\w*InputStream|\\w*Reader)");

  /**
   * These getters run on any type if no field stores the value. The error's class needs `response`
   * anyway.
   */
  private static final Pattern COMMON_GETTER =
      Pattern.compile(
          "(http|response)?(status|code|statuscode|headers)|statusline|errorcode|sqlstate"
              + "|responseheaderfields|retryafter\\w*|response");

  /** The getters of these libraries have no effects, and their fields have other shapes. */
  private static final Pattern LIBRARY =
      Pattern.compile(
          "(java|jdk|software\\.amazon|aws\\.(sdk|smithy)|tools\\.jackson"
              + "|com\\.(openai|anthropic|stripe|amazonaws|azure|google|fasterxml|mongodb)"
              + "|io\\.(grpc|reactivex|smallrye|micronaut)|org\\.(springframework|apache\\.(hc|http))"
              // Stainless generates these types into the package of each SDK.
              + ")\\..*|.*\\.core\\.Json(Field|Value|Object|String)");

  private static final int MAX_ENTRIES = 128;

  private static final ClassValue<Map<String, Member>> MEMBERS = Types.cache(Shapes::findMembers);

  /** The readable fields by their names, also the private ones. */
  private static final ClassValue<Map<String, Field>> FIELDS = Types.cache(Shapes::findFields);

  /** What may be read for each name, in order. */
  private static final ClassValue<Map<String, List<Member>>> SOURCES =
      Types.cache(Shapes::findSources);

  private Shapes() {}

  /** Returns whether an error is known to have no parts, as those of the JDK. */
  static boolean isBare(Class<?> error) {
    return SOURCES.get(error).isEmpty();
  }

  /** Returns whether {@code owner} has a getter or a field of this name, or can have such a key. */
  static boolean canHave(Class<?> owner, String name) {
    return Map.class.isAssignableFrom(owner) || SOURCES.get(owner).containsKey(name);
  }

  /** Returns a getter's result, a field, or the entry of a map. */
  static @Nullable Object part(Object owner, String name) {
    try {
      if (owner instanceof Map<?, ?> map) {
        return unwrap(entry(map, name));
      }
      Object value = null;
      for (Member source : SOURCES.get(owner.getClass()).getOrDefault(name, List.of())) {
        value =
            unwrap(
                source instanceof Field field ? field.get(owner) : ((Method) source).invoke(owner));
        if (value != null && !(value instanceof Integer number && number == 0)) {
          break;
        }
      }
      return value;
    } catch (Throwable broken) {
      return null;
    }
  }

  /** Returns the result of a method that takes a key. */
  static @Nullable Object lookUp(Object owner, String method, String key) {
    try {
      return membersOf(owner.getClass()).get(method + "(key)") instanceof Method lookUp
          ? unwrap(lookUp.invoke(owner, key))
          : null;
    } catch (Throwable broken) {
      return null;
    }
  }

  /** Returns the public getter of a type whose getters are known to have no effects. */
  static @Nullable Method getter(Class<?> type, String name) {
    return membersOf(type).get(name) instanceof Method getter ? getter : null;
  }

  /** Returns the value of a field, which can be private. */
  static @Nullable Object stored(@Nullable Object owner, String name) {
    try {
      Field field = owner == null ? null : FIELDS.get(owner.getClass()).get(name);
      return field == null ? null : field.get(owner);
    } catch (IllegalAccessException unreadable) {
      return null;
    }
  }

  private static Map<String, Member> findMembers(Class<?> type) {
    var members = new HashMap<String, Member>();
    for (Field field : type.getFields()) {
      if (isPart(field) && field.trySetAccessible()) {
        members.put(plain(field.getName()), field);
      }
    }
    // A module can hide a class, and export only its interface.
    Types.parents(type).forEach(each -> members.putAll(MEMBERS.get(each)));
    for (Method method : type.getMethods()) {
      String name = isPart(method) ? nameOf(method) : null;
      if (name != null && method.trySetAccessible()) {
        members.put(name, method);
      }
    }
    return Map.copyOf(members);
  }

  private static Map<String, List<Member>> findSources(Class<?> type) {
    var sources = new HashMap<String, List<Member>>();
    membersOf(type).forEach((name, member) -> sources.put(name, sourcesOf(type, name, member)));
    return sources;
  }

  private static List<Member> sourcesOf(Class<?> type, String name, Member member) {
    if (!(member instanceof Method getter)
        || LIBRARY.matcher(member.getDeclaringClass().getName()).matches()) {
      return List.of(member);
    }
    Field field = FIELDS.get(type).get(name);
    if (!COMMON_GETTER.matcher(name).matches()) {
      return field == null ? List.of() : List.of(field);
    }
    // A getter that overrides another one, or converts its field, can say something else.
    return field != null
            && getter.getDeclaringClass().isAssignableFrom(field.getDeclaringClass())
            && getter.getReturnType().isAssignableFrom(field.getType())
        ? List.of(field, getter)
        : List.of(getter);
  }

  private static Map<String, Field> findFields(Class<?> type) {
    var fields = new HashMap<String, Field>();
    try {
      Types.withSuperclasses(type)
          .flatMap(each -> Stream.of(each.getDeclaredFields()))
          .filter(field -> !Modifier.isStatic(field.getModifiers()) && field.trySetAccessible())
          .forEach(field -> fields.putIfAbsent(plain(field.getName()), field));
    } catch (LinkageError | SecurityException unreadable) {
      // The fields of the subclasses so far can still be read.
    }
    return fields;
  }

  private static Map<String, Member> membersOf(Class<?> type) {
    try {
      return MEMBERS.get(type);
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
        && (!owner.startsWith("java.")
            || owner.startsWith("java.net.http.")
            || owner.startsWith("java.sql."));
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
