package brama.integration;

import ch.qos.logback.classic.spi.ILoggingEvent;
import ch.qos.logback.core.AppenderBase;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.slf4j.LoggerFactory;
import org.slf4j.bridge.SLF4JBridgeHandler;

/**
 * Collects what Brama logs while it is open. Each client of this JVM writes on a thread of its own,
 * so its lines can come late, also from an earlier test.
 */
final class Logs extends AppenderBase<ILoggingEvent> implements AutoCloseable {
  private final ch.qos.logback.classic.Logger logger =
      (ch.qos.logback.classic.Logger) LoggerFactory.getLogger("brama");
  private final List<Line> lines = new CopyOnWriteArrayList<>();

  private record Line(Thread writer, String text) {}

  static {
    // Each application would otherwise reset the logging of this JVM.
    System.setProperty("org.springframework.boot.logging.LoggingSystem", "none");
    SLF4JBridgeHandler.removeHandlersForRootLogger();
    SLF4JBridgeHandler.install();
  }

  Logs() {
    start();
    logger.addAppender(this);
  }

  long count(String part) {
    return lines.stream().filter(line -> line.text.contains(part)).count();
  }

  long countOfThisThread() {
    return lines.stream().filter(line -> line.writer.equals(Thread.currentThread())).count();
  }

  @Override
  protected void append(ILoggingEvent event) {
    lines.add(new Line(Thread.currentThread(), event.getFormattedMessage()));
  }

  @Override
  public void close() {
    logger.detachAppender(this);
  }
}
