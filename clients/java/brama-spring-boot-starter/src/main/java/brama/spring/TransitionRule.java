package brama.spring;

import brama.client.CircuitName;
import brama.spring.BramaProperties.Transitions;
import java.util.Set;
import java.util.function.Predicate;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.support.AbstractAutowireCapableBeanFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.event.ContextRefreshedEvent;
import org.springframework.core.Ordered;

/** Says whether a transition by hand changes the fleet. The start of a process must not do so. */
final class TransitionRule
    implements Predicate<String>, ApplicationListener<ContextRefreshedEvent>, Ordered {
  private static final Set<String> STARTERS =
      Set.of(AbstractAutowireCapableBeanFactory.class.getName(), SpringApplication.class.getName());

  private final ApplicationContext context;
  private final Transitions choice;
  private volatile boolean started;

  TransitionRule(ApplicationContext context, Transitions choice) {
    this.context = context;
    this.choice = choice;
  }

  @Override
  public boolean test(String breaker) {
    if (choice != Transitions.AFTER_START) {
      return choice == Transitions.SHARED;
    } else if (started && !isPartOfStart()) {
      return true;
    }
    LogFactory.getLog("brama.spring")
        .warn(
            "CircuitBreaker '"
                + new CircuitName("", breaker)
                + "': a transition while Spring creates its beans or starts the application holds"
                + " only in this process. Set brama.transitions to shared or local to choose for"
                + " all transitions.");
    return false;
  }

  /** Runners, listeners of the start, and lazy or refreshed beans all come after the refresh. */
  private static boolean isPartOfStart() {
    return StackWalker.getInstance()
        .walk(frames -> frames.anyMatch(frame -> STARTERS.contains(frame.getClassName())));
  }

  /** The events of child contexts, such as those of Feign, come here too. */
  @Override
  public void onApplicationEvent(ContextRefreshedEvent event) {
    if (event.getApplicationContext().equals(context)) {
      started = true;
    }
  }

  @Override
  public boolean supportsAsyncExecution() {
    return false;
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }
}
