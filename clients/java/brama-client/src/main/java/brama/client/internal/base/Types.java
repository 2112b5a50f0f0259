package brama.client.internal.base;

import java.util.Objects;
import java.util.function.Function;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Caches what depends only on the type of an error or a result. */
public final class Types {
  private Types() {}

  /**
   * Returns a cache for the results of {@code compute}. They must be of the JDK's types, since one
   * of this library would keep its class loader alive after a redeployment.
   */
  public static <T> ClassValue<T> cache(Function<Class<?>, T> compute) {
    return new ClassValue<>() {
      @Override
      protected T computeValue(Class<?> type) {
        return compute.apply(type);
      }
    };
  }

  /** Returns a cache of whether the name of a type, or of one of its superclasses, matches. */
  public static ClassValue<Boolean> named(String pattern) {
    var matches = Pattern.compile(pattern).asMatchPredicate();
    return cache(type -> withSuperclasses(type).map(Class::getName).anyMatch(matches));
  }

  public static Stream<Class<?>> withSuperclasses(Class<?> type) {
    return Stream.iterate(type, Objects::nonNull, Class::getSuperclass);
  }

  /** Returns the direct superclass and interfaces. */
  public static Stream<Class<?>> parents(Class<?> type) {
    return Stream.concat(Stream.ofNullable(type.getSuperclass()), Stream.of(type.getInterfaces()));
  }
}
