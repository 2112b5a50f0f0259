package brama.resilience4j;

import brama.client.internal.base.Types;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Executor;

/** Recognizes the threads that must never wait, without depending on their libraries. */
final class EventLoops {
  /** The ends of class names, so that shaded copies match. */
  private static final List<String> MARKS =
      List.of(
          "reactor.core.scheduler.NonBlocking",
          "netty.util.concurrent.FastThreadLocalThread",
          ".internal.schedulers.NonBlockingThread", // RxJava
          "kotlinx.coroutines.scheduling.CoroutineScheduler$Worker",
          "org.xnio.nio.WorkerThread"); // Undertow

  private static final ClassValue<Boolean> MARKED = Types.cache(EventLoops::isMarked);

  private EventLoops() {}

  private static boolean isMarked(Class<?> type) {
    return MARKS.stream().anyMatch(type.getName()::endsWith)
        || Types.parents(type).anyMatch(MARKED::get);
  }

  static boolean isCurrent() {
    return MARKED.get(Thread.currentThread().getClass());
  }

  /** Returns the event loop of this thread, if it is one of Netty. */
  static Optional<Executor> currentOfNetty() {
    ClassLoader loader = Thread.currentThread().getClass().getClassLoader();
    try {
      Class<?> loops = Class.forName("io.netty.util.internal.ThreadExecutorMap", true, loader);
      return Optional.ofNullable((Executor) loops.getMethod("currentExecutor").invoke(null));
    } catch (ReflectiveOperationException withoutNetty) {
      return Optional.empty();
    }
  }
}
