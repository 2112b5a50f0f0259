package brama.client.internal.admission;

import static java.util.Objects.requireNonNull;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * The running calls of a circuit that can become slow.
 *
 * <p>A policy can count a call as <i>slow</i> if it runs for longer than a given time. A dependency
 * that hangs ends no call, so the client cannot wait for the end. For example, with a time of 2 s,
 * a call that hangs for a minute must count after 2 s. So the client looks through these calls ten
 * times a second. Each call is a {@link Ticket}.
 *
 * <p>Adding and removing a call must be cheap with many threads. A thread mostly has one call at a
 * time, so its hash chooses one of 32 cells, each in a cache line of its own. Only a call whose
 * cell is taken goes into a concurrent set.
 */
public final class RunningCalls {
  static final int NONE = -1;

  private static final int IN_MAP = -2;
  private static final int CELLS = 32;
  private static final int SPACING = 16;

  private final AtomicReference<@Nullable AtomicReferenceArray<@Nullable Ticket>> cells =
      new AtomicReference<>();
  private final Set<Ticket> others = ConcurrentHashMap.newKeySet();

  public void add(Ticket ticket) {
    var array = cells.get();
    if (array == null) {
      cells.compareAndSet(null, new AtomicReferenceArray<>(CELLS * SPACING));
    }
    ticket.cell = (short) ((Thread.currentThread().hashCode() & (CELLS - 1)) * SPACING);
    if (array == null
        || array.get(ticket.cell) != null
        || !array.compareAndSet(ticket.cell, null, ticket)) {
      ticket.cell = IN_MAP;
      others.add(ticket);
    }
  }

  /** Only the end of a call removes it from a cell, so that nothing else writes there. */
  void remove(Ticket ticket) {
    if (ticket.cell >= 0) {
      requireNonNull(cells.get()).setRelease(ticket.cell, null);
    } else if (ticket.cell == IN_MAP) {
      others.remove(ticket);
    }
  }

  /**
   * Calls {@code action} for each call that is slow now. The action can get the same call again.
   */
  void forSlow(long now, Consumer<Ticket> action) {
    var array = cells.get();
    if (array == null) {
      return;
    }
    for (int cell = 0; cell < array.length(); cell += SPACING) {
      Ticket ticket = array.get(cell);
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
