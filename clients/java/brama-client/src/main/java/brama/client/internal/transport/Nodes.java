package brama.client.internal.transport;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Settings.Endpoint;
import java.net.Inet4Address;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import org.jspecify.annotations.Nullable;

/**
 * The nodes that a client knows, in the order in which it tries them. Each address of an endpoint
 * is a node. Each new connection resolves the name again, so a node is a position in the addresses.
 */
public final class Nodes {
  public record Node(Endpoint endpoint, int position) {}

  /** The node to which requests go first. */
  public volatile Node preferred;

  /** The node of the stream, or null while there is none. */
  public volatile @Nullable Node streaming;

  /** The latest attempt on each node has failed, so that waiting is in vain. */
  public volatile boolean unreachable;

  public final Node home;

  private final List<Endpoint> endpoints;
  private final Map<Endpoint, Integer> addresses = new ConcurrentHashMap<>();
  private final Map<Node, Long> failedAt = new ConcurrentHashMap<>();
  private final Runnable onUnreachable;

  /** Spreads the clients over the addresses of a name. */
  private final int rotation = ThreadLocalRandom.current().nextInt(1 << 20);

  Nodes(List<Endpoint> given, Runnable onUnreachable) {
    this.onUnreachable = onUnreachable;
    endpoints = new ArrayList<>(given);
    Collections.shuffle(endpoints);
    home = new Node(given.isEmpty() ? new Endpoint("", 0, false) : endpoints.get(0), 0);
    preferred = home;
  }

  public List<Node> all() {
    var all = new ArrayList<Node>();
    for (Endpoint endpoint : endpoints) {
      for (int i = 0; i < addresses.getOrDefault(endpoint, 1); i++) {
        all.add(new Node(endpoint, i));
      }
    }
    return all;
  }

  Node after(Node node) {
    List<Node> all = all();
    return all.get((all.indexOf(node) + 1) % all.size());
  }

  InetAddress resolve(Node node) throws UnknownHostException {
    var found =
        new ArrayList<>(new HashSet<>(List.of(InetAddress.getAllByName(node.endpoint.host()))));
    // IPv4 is first, because many hosts have an IPv6 address without a route.
    found.sort(
        Comparator.comparing((InetAddress address) -> !(address instanceof Inet4Address))
            .thenComparing(InetAddress::getHostAddress));
    int first =
        (int)
            found.stream().filter(address -> address.getClass() == found.get(0).getClass()).count();
    Collections.rotate(found.subList(0, first), rotation);
    addresses.put(node.endpoint, found.size());
    return found.get(node.position % found.size());
  }

  /** Notes the end of an attempt. A node that is only silent has not {@code failed}. */
  void note(Node node, boolean failed) {
    if (failed) {
      failedAt.put(node, Clock.read());
    } else if (failedAt.remove(node) == null) {
      return;
    }
    synchronized (this) {
      unreachable = allFailedSince(-NEVER);
    }
    if (unreachable) {
      onUnreachable.run();
    }
  }

  public boolean allFailedSince(long time) {
    return all().stream().allMatch(node -> failedAt.getOrDefault(node, -NEVER) > time);
  }

  /** The process has stood still, so the attempts say nothing about the present. */
  public void forgetAttempts() {
    failedAt.clear();
    unreachable = false;
  }
}
