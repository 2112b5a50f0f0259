package brama.spring;

import brama.client.BramaClient;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.context.ApplicationListener;
import org.springframework.context.event.ContextClosedEvent;

/**
 * Makes Spring close the client after all other beans. An executor that finishes its tasks makes
 * guarded calls while it is destroyed, and Spring cannot know that they need the client.
 */
record LastToClose(ConfigurableListableBeanFactory beans)
    implements ApplicationListener<ContextClosedEvent> {
  @Override
  public void onApplicationEvent(ContextClosedEvent event) {
    for (String client : beans.getBeanNamesForType(BramaClient.class, false, false)) {
      // Spring destroys dependent beans in this order, which must stay the reverse of the start.
      String[] others = beans.getSingletonNames();
      for (int index = others.length - 1; index >= 0; index--) {
        if (!others[index].equals(client)) {
          beans.registerDependentBean(client, others[index]);
        }
      }
    }
  }

  /** A multicaster with an executor would call this too late. */
  @Override
  public boolean supportsAsyncExecution() {
    return false;
  }
}
