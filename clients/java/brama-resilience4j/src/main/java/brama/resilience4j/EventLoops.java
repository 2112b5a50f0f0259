package brama.resilience4j;

import java.util.Arrays;
import java.util.List;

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

  private static final ClassValue<Boolean> MARKED =
      new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
          return MARKS.stream().anyMatch(type.getName()::endsWith)
              || Arrays.stream(type.getInterfaces()).anyMatch(this::get)
              || (type.getSuperclass() != null && get(type.getSuperclass()));
        }
      };

  private EventLoops() {}

  static boolean isCurrent() {
    return MARKED.get(Thread.currentThread().getClass());
  }
}
