package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;
import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.internal.admission.view.View.Rules;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

class OwnBreakerTest {
  /** The circuit opens at 0 s, and the offline breaker is ready for a probe at 55 s. */
  private static List<Integer> probes(Rules rules, int gap, boolean held) {
    var own = new OwnBreaker();
    var made = new ArrayList<Integer>();
    long retryAt = 55 * SECOND;
    if (held) {
      own.open(rules, 0);
    }
    for (int second = 0; second < 200; second += gap) {
      long now = second * SECOND;
      own.add(1, now >= retryAt, rules, now);
      if (now >= retryAt) {
        made.add(second);
        retryAt = own.retryAt(rules, now);
      }
    }
    return made;
  }

  @Test
  void probesAfterAnInheritedOpeningFollowAnOwnBreaker() {
    var count = new Rules(5, 0, 20, 10 * SECOND, 60 * SECOND);
    assertEquals(List.of(55, 60, 120, 180), probes(count, 1, true));
    assertEquals(List.of(55, 60, 65, 70, 75, 124, 184), probes(count, 1, false));
    assertEquals(List.of(55), probes(new Rules(5, 0, 20, 10 * SECOND, NEVER), 1, false));
    var rate = new Rules(Long.MAX_VALUE, 0.5, 5, 10 * SECOND, 60 * SECOND);
    assertEquals(14, probes(rate, 10, false).size());
  }
}
