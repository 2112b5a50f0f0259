package brama.client.internal.admission.offline;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;
import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.internal.admission.view.View.Rules;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

/** See "Shadow breaker" in docs/internals/protocol.md. */
class ShadowBreakerTest {
  /**
   * Simulates 200 s of an outage, and returns the seconds at which the process probes. The circuit
   * opens at 0 s, and the first probe is allowed from 55 s on. All probes fail, and all other calls
   * are rejected.
   *
   * @param gap the seconds between two calls
   * @param held whether the process's own failures have opened the circuit at 0 s
   */
  private static List<Integer> probes(Rules rules, int gap, boolean held) {
    var shadow = new ShadowBreaker();
    var made = new ArrayList<Integer>();
    long retryAt = 55 * SECOND;
    if (held) {
      shadow.open(rules, 0);
    }
    for (int second = 0; second < 200; second += gap) {
      long now = second * SECOND;
      shadow.add(1, now >= retryAt, rules, now);
      if (now >= retryAt) {
        made.add(second);
        retryAt = shadow.retryAt(rules, now);
      }
    }
    return made;
  }

  @Test
  void probesAfterAnInheritedOpeningFollowTheShadowBreaker() {
    // 5 failures in a row open the breaker for 60 s.
    var count = new Rules(5, 0, 20, 10 * SECOND, 60 * SECOND);
    // The model opens at 0 s, so it probes at 60, 120 and 180 s.
    assertEquals(List.of(55, 60, 120, 180), probes(count, 1, true));
    // The first 5 failures come 5 s apart. The model has opened at the fifth rejected call, at 4 s,
    // so it probes every 60 s from then on. After 75 s, that is at 124 and 184 s.
    assertEquals(List.of(55, 60, 65, 70, 75, 124, 184), probes(count, 1, false));
    // A breaker whose open time has no end never probes again.
    assertEquals(List.of(55), probes(new Rules(5, 0, 20, 10 * SECOND, NEVER), 1, false));
    // This breaker opens only at a failure rate, and needs 5 calls within 10 s for that. With one
    // call in 10 s, the model never opens. So all 14 calls at 60, 70, ..., 190 s are probes.
    var rate = new Rules(Long.MAX_VALUE, 0.5, 5, 10 * SECOND, 60 * SECOND);
    assertEquals(14, probes(rate, 10, false).size());
  }
}
