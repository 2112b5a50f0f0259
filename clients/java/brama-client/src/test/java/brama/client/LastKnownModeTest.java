package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.internal.api.Client;
import brama.client.internal.base.Json;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class LastKnownModeTest {
  private record Step(
      String why, String cluster, boolean hasQuorum, int revision, Json view, boolean admits) {}

  @Test
  void theModeOfTheHighestRevisionOfOneClusterHolds() throws Exception {
    Json closed = Json.of("admit", "all");
    Json open = Json.of("admit", "none");
    Json forced = Json.of("admit", "none", "mode", Json.EMPTY);
    Json ending = Json.of("admit", "none", "mode", Json.of("remaining_ms", 1));
    List<Step> steps =
        List.of(
            new Step("an opening is no mode", "a", false, 1, open, true),
            new Step("a mode", "a", false, 5, forced, false),
            new Step("an older absence", "a", false, 4, closed, false),
            new Step("an older view with a quorum", "a", true, 4, closed, false),
            new Step("another cluster", "b", false, 9, closed, false),
            new Step("a newer absence", "a", false, 6, open, true),
            new Step("a mode that ends", "a", false, 7, ending, true),
            new Step("the known end stays", "a", false, 7, forced, true),
            new Step("a mode with a quorum", "a", true, 8, forced, false),
            new Step("an absence after the last view", "a", false, 9, Json.EMPTY, true),
            new Step("another mode", "a", false, 10, forced, false),
            new Step("a replaced cluster", "b", true, 1, closed, true));
    Duration moment = Duration.ofMillis(1);
    try (var silent = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
        var client =
            (Client)
                BramaClient.builder()
                    .variables(Map.of())
                    .endpoints("127.0.0.1:" + silent.getLocalPort())
                    .unreachableAfter(moment)
                    .timeout(moment)
                    .build()) {
      Circuit circuit = client.circuit("pay");
      for (Step step : steps) {
        Json view =
            Json.of("name", Json.of(circuit.name()), "generation", 1, "revision", step.revision);
        view.map().putAll(step.view.map());
        Json message =
            Json.of("header", Json.of("cluster_id", step.cluster), "views", List.of(view));
        if (step.hasQuorum) {
          client.runtime.cluster.apply(message, false);
        } else {
          client.runtime.cluster.applyModesWithoutQuorum(message);
        }
        Thread.sleep(2);
        assertEquals(step.admits, circuit.admitNow() instanceof Call, step.why);
      }
    }
  }
}
