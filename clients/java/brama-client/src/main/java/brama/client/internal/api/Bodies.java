package brama.client.internal.api;

import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.net.http.HttpResponse;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** Lets a call end with the streamed body of a response of the JDK's {@code HttpClient}. */
final class Bodies {
  private Bodies() {}

  /**
   * Returns whether the result is a good response whose body is still to be read. The body must be
   * of a private class of the JDK: then the program knows it only by a type that a wrapper has too.
   */
  static boolean isUnread(@Nullable Object result) {
    return result instanceof HttpResponse<?> response
        && isOfHttpClient(response)
        && response.statusCode() < 400
        && (response.body() instanceof InputStream bytes
            ? isOfHttpClient(bytes)
            : response.body() instanceof Stream<?> lines
                && lines.getClass().getModule().equals(Stream.class.getModule()));
  }

  private static boolean isOfHttpClient(Object value) {
    return value.getClass().getModule().equals(HttpResponse.class.getModule());
  }

  /** Returns a response that differs only in that {@code stream} sees the reads of its body. */
  @SuppressWarnings({"unchecked", "ReferenceEquality"})
  static <T extends @Nullable Object> T guard(T response, GuardedStream stream) {
    Object original = ((HttpResponse<?>) Objects.requireNonNull(response)).body();
    Object body =
        original instanceof InputStream bytes
            ? new Bytes(bytes, stream)
            : stream.guard((Stream<?>) original);
    InvocationHandler handler =
        (proxy, method, arguments) ->
            switch (method.getName()) {
              case "body" -> body;
              case "equals" -> proxy == arguments[0];
              default -> method.invoke(response, arguments);
            };
    Class<?>[] types = {HttpResponse.class};
    return (T) Proxy.newProxyInstance(HttpResponse.class.getClassLoader(), types, handler);
  }

  private static final class Bytes extends InputStream {
    private final InputStream source;
    private final GuardedStream stream;

    Bytes(InputStream source, GuardedStream stream) {
      this.source = source;
      this.stream = stream;
    }

    @Override
    public int read() throws IOException {
      return stream.read(source::read, !hasByte());
    }

    @Override
    public int read(byte[] buffer, int offset, int length) throws IOException {
      // Neither an empty nor an invalid read says anything about the dependency.
      Objects.checkFromIndexSize(offset, length, buffer.length);
      return length == 0 ? 0 : stream.read(() -> source.read(buffer, offset, length), true);
    }

    /** With a timeout, a read that can block needs a thread, which is too slow for each byte. */
    private boolean hasByte() {
      try {
        return source.available() > 0;
      } catch (IOException closed) {
        return false;
      }
    }

    @Override
    public int available() throws IOException {
      return source.available();
    }

    @Override
    public void close() throws IOException {
      stream.close();
      source.close();
    }
  }
}
