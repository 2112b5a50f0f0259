package brama.client.internal.base;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import java.lang.System.Logger.Level;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Writes to the {@link System.Logger} {@code brama}, which can block, in the background. */
public final class Log {
  private static final long REPEAT_AFTER = 10 * SECOND;

  /** Subjects can have the names of circuits, of which a program can use any number. */
  private static final int MAX_SUBJECTS = 10_000;

  private final Map<String, Long> quietUntil = new ConcurrentHashMap<>();
  private final Threads threads;
  private final Redactor redactor;

  public Log(Threads threads, Redactor redactor) {
    this.redactor = redactor;
    this.threads = threads;
  }

  private static void now(Level level, String text) {
    System.getLogger("brama").log(level, LogText.escape(text));
  }

  public void write(Level level, String text) {
    if (quietUntil.size() > MAX_SUBJECTS) {
      quietUntil.clear();
    }
    threads.tell(() -> now(level, text));
  }

  /** Waits up to a second for the logger, since the process can end next. */
  public void warnAtClose(String text) {
    var written = new Signal();
    threads.start(
        "log",
        () -> {
          now(Level.WARNING, text);
          written.raise();
        });
    written.await(Clock.read() + SECOND);
  }

  /** Writes at most one warning about a subject in ten seconds. */
  public void warn(String subject, String detail) {
    long now = Clock.read();
    if (now >= quietUntil.getOrDefault(subject, 0L)) {
      quietUntil.put(subject, now + REPEAT_AFTER);
      write(Level.WARNING, subject + ": " + detail);
    }
  }

  public void warnOnce(String text) {
    if (quietUntil.putIfAbsent(text, NEVER) == null) {
      write(Level.WARNING, text);
    }
  }

  /** Runs code of the program. Returns null if that throws. */
  public <T> @Nullable T guard(String name, Supplier<@Nullable T> code) {
    try {
      return code.get();
    } catch (Throwable error) {
      warn(name + " has failed", redactor.describe(error));
      return null;
    }
  }

  /** Runs a listener of the program in the background. */
  public void tell(String name, Runnable listener) {
    threads.tell(() -> run(name, listener));
  }

  public void run(String name, Runnable code) {
    guard(
        name,
        () -> {
          code.run();
          return null;
        });
  }
}
