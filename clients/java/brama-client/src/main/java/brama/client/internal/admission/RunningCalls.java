package brama.client.internal.admission;

import static java.util.Objects.requireNonNull;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * The running calls that can become slow. A dependency that hangs ends no call, so a timer looks
 * through them.
 *
 * <p>Adding and removing must be cheap with many threads. So the thread's hash chooses a cell of an
 * array, and only a call whose cell is taken goes into a concurrent set.
 */
public final class RunningCalls {
  /** The cell of a call in {@link #others}. */
  private static final int IN_MAP = -2;

  private static final int CELLS = 32;

  /** Cells lie so many elements apart, so that each has a cache line of its own. */
  private static final int SPACING = 16;

  /** The array of cells. It is made at the first call, because many circuits never need it. */
  private final AtomicReference<@Nullable AtomicReferenceArray<@Nullable CallState>> cells =
      new AtomicReference<>();

  private final Set<CallState> others = ConcurrentHashMap.newKeySet();

  public void add(CallState ticket) {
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

  /** Nothing else empties a cell, and no other call takes a full one. So this needs no CAS. */
  void remove(CallState ticket) {
    if (ticket.cell >= 0) {
      requireNonNull(cells.get()).setRelease(ticket.cell, null);
    } else if (ticket.cell == IN_MAP) {
      others.remove(ticket);
    }
  }

  /** A slow call stays in its cell until it ends, so {@code action} can get it again. */
  void forSlow(long now, Consumer<CallState> action) {
    var array = cells.get();
    if (array == null) {
      return;
    }
    for (int cell = 0; cell < array.length(); cell += SPACING) {
      CallState ticket = array.get(cell);
      if (ticket != null && ticket.isSlow(now)) {
        action.accept(ticket);
      }
    }
    for (var calls = others.iterator(); calls.hasNext(); ) {
      CallState ticket = calls.next();
      if (ticket.isSlow(now)) {
        calls.remove();
        action.accept(ticket);
      }
    }
  }
}
