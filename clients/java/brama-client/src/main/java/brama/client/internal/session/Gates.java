package brama.client.internal.session;

import static java.nio.charset.StandardCharsets.UTF_8;

import brama.client.CircuitName;
import brama.client.Snapshot;
import brama.client.State;
import brama.client.internal.admission.Gate;
import brama.client.internal.admission.context.ViewSource;
import brama.client.internal.base.Checks;
import brama.client.internal.base.Clock;
import brama.client.internal.outcome.Reason;
import java.lang.ref.WeakReference;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * The registry of a client's gates. To bound its memory, it evicts those for which the application
 * has no {@code Circuit} object, call or listener. Many applications look a circuit up for each
 * call, so a gate is evicted only after many newer ones were created.
 */
public final class Gates {
  private static final int MAX_NAME = 255;

  /** So many newer names make the client forget one. */
  private static final int KEPT = 1000;

  /**
   * The number of newer names that make the client forget a circuit that fails, is not closed, or
   * has outcomes that wait for an unreachable cluster.
   */
  private static final int KEPT_IN_TROUBLE = 5000;

  /**
   * A token that each handle and each call of the gate holds. The gate stays while it is reachable.
   */
  public record Use(Gate gate) {}

  /** A feed, which gets the views of the gates that it is given. */
  interface Source extends ViewSource {
    void add(Gate gate);

    void remove(Gate gate);
  }

  private static final class Entry {
    final Gate gate;
    final @Nullable Source feed;
    volatile WeakReference<@Nullable Use> use = new WeakReference<>(null);

    /** The number of gates that were created when the program last asked for this one. */
    volatile long askedAt;

    volatile boolean released;

    Entry(Gate gate, @Nullable Source feed) {
      this.gate = gate;
      this.feed = feed;
    }
  }

  private final SessionContext context;
  private final Supplier<Source> feedWithCapacity;
  private final Consumer<Gate> onForgotten;
  private final Map<CircuitName, Entry> entries = new ConcurrentHashMap<>();
  private final AtomicLong created = new AtomicLong();

  /** The gates that have work for the next tick, so that an idle one costs the timer nothing. */
  private final Set<CircuitName> ticking = ConcurrentHashMap.newKeySet();

  private long nextEvictionAt;

  Gates(SessionContext context, Supplier<Source> feedWithCapacity, Consumer<Gate> onForgotten) {
    this.context = context;
    this.feedWithCapacity = feedWithCapacity;
    this.onForgotten = onForgotten;
  }

  public @Nullable Gate get(CircuitName name) {
    Entry entry = entries.get(name);
    return entry == null ? null : entry.gate;
  }

  public Collection<Gate> values() {
    return entries.values().stream().map(entry -> entry.gate).toList();
  }

  void changeAll(Consumer<Gate> action) {
    values().forEach(gate -> gate.change(() -> action.accept(gate)));
  }

  /** Runs {@code action} unless the client has forgotten the gate. Takes no lock. */
  void ifKnown(CircuitName name, Consumer<Gate> action) {
    Gate gate = get(name);
    if (gate != null) {
      action.accept(gate);
    }
  }

  /** Returns the gate of this name, which it creates if necessary. */
  public Use use(CircuitName name) {
    Entry entry = entries.get(name);
    Use use = entry == null ? null : entry.use.get();
    if (entry == null || use == null) {
      synchronized (this) {
        entry = entries.get(name);
        entry = entry != null ? entry : create(name);
        use = entry.use.get();
        if (use == null) {
          use = new Use(entry.gate);
          entry.use = new WeakReference<>(use);
        }
      }
    }
    if (entry.askedAt != created.get() || entry.released) {
      entry.askedAt = created.get();
      entry.released = false;
    }
    return use;
  }

  public void release(CircuitName name) {
    Entry entry = entries.get(name);
    if (entry != null) {
      entry.released = true;
    }
  }

  void tickSoon(CircuitName name) {
    if (!context.status.closed) {
      ticking.add(name);
    }
  }

  void tick(long now) {
    for (CircuitName name : List.copyOf(ticking)) {
      ticking.remove(name);
      ifKnown(name, gate -> gate.tick(now));
    }
    if (now >= nextEvictionAt) {
      nextEvictionAt = now + Clock.SECOND;
      forgetUnused();
    }
  }

  public synchronized void forgetUnused() {
    for (Entry entry : entries.values()) {
      Gate gate = entry.gate;
      long age = created.get() - entry.askedAt;
      if ((entry.released || (age > KEPT && !gate.registration.hasOnlyCopy()))
          && entry.use.refersTo(null)
          && gate.listeners.isEmpty()
          && gate.get(() -> isDispensable(entry, age > KEPT_IN_TROUBLE))) {
        forget(entry);
      }
    }
  }

  private boolean isDispensable(Entry entry, boolean isOld) {
    long now = Clock.read();
    if (entry.feed != null && !entry.gate.buffer.outcomes.isEmpty()) {
      // Without a cluster, outcomes can wait for ever, and memory would grow with the names.
      return isOld && now >= entry.feed.offlineAt();
    }
    Snapshot own = entry.gate.snapshot(now);
    return isOld || entry.released || (own.state() == State.CLOSED && own.failureCount() == 0);
  }

  private void forget(Entry entry) {
    Gate gate = entry.gate;
    entries.remove(gate.name);
    // A gate loses its feed when the client closes.
    if (entry.feed != null && gate.feed != null) {
      entry.feed.remove(gate);
      onForgotten.accept(gate);
    }
  }

  private Entry create(CircuitName name) {
    for (String part : List.of(name.scope(), name.identifier())) {
      Checks.require(
          !name.identifier().isEmpty()
              && Reason.isPlain(part)
              && part.getBytes(UTF_8).length <= MAX_NAME,
          "the name of a circuit has 1 to 255 bytes, its scope at most 255, and neither has control characters");
    }
    // A program can make names faster than the timer forgets them.
    if (created.incrementAndGet() % KEPT == 0) {
      forgetUnused();
    }
    Source feed = context.status.isAlone() ? null : feedWithCapacity.get();
    var entry = new Entry(new Gate(context, name), feed);
    // Calls find the gate with its feed, and its first view finds the gate.
    entry.gate.feed = feed;
    entries.put(name, entry);
    if (feed != null) {
      feed.add(entry.gate);
    }
    return entry;
  }
}
