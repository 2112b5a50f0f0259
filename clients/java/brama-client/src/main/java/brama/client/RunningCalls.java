package brama.client;

import static java.util.Objects.requireNonNull;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * The calls that can become slow. A thread mostly has one call at a time, so it gets a slot in a
 * cache line of its own, and only further calls need a map.
 */
final class RunningCalls {
  static final int NONE = -1;

  private static final int IN_MAP = -2;
  private static final int SLOTS = 32;
  private static final int SPACING = 16;

  private final AtomicReference<@Nullable AtomicReferenceArray<@Nullable Ticket>> slots =
      new AtomicReference<>();
  private final Set<Ticket> others = ConcurrentHashMap.newKeySet();

  void add(Ticket ticket) {
    var array = slots.get();
    if (array == null) {
      slots.compareAndSet(null, new AtomicReferenceArray<>(SLOTS * SPACING));
    }
    ticket.slot = (short) ((Thread.currentThread().hashCode() & (SLOTS - 1)) * SPACING);
    if (array == null
        || array.get(ticket.slot) != null
        || !array.compareAndSet(ticket.slot, null, ticket)) {
      ticket.slot = IN_MAP;
      others.add(ticket);
    }
  }

  /** Only the end of a call removes it from a slot, so that nothing else writes there. */
  void remove(Ticket ticket) {
    if (ticket.slot >= 0) {
      requireNonNull(slots.get()).setRelease(ticket.slot, null);
    } else if (ticket.slot == IN_MAP) {
      others.remove(ticket);
    }
  }

  /** Calls {@code action} for each call that is slow now. It can get a call again. */
  void forSlow(long now, Consumer<Ticket> action) {
    var array = slots.get();
    if (array == null) {
      return;
    }
    for (int slot = 0; slot < array.length(); slot += SPACING) {
      Ticket ticket = array.get(slot);
      if (ticket != null && ticket.isSlow(now)) {
        action.accept(ticket);
      }
    }
    for (var calls = others.iterator(); calls.hasNext(); ) {
      Ticket ticket = calls.next();
      if (ticket.isSlow(now)) {
        calls.remove();
        action.accept(ticket);
      }
    }
  }
}
