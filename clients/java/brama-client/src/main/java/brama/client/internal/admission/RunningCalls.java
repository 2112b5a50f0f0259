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
 * times a second. A {@link CallState} is the object that stands for one running call.
 *
 * <p>Adding and removing a call must be cheap with many threads. So calls are stored in an array
 * with 32 <i>cells</i>, and the hash of the calling thread chooses the cell. A thread mostly runs
 * one call at a time, so its cell is mostly free. Only a call whose cell is taken goes into a
 * concurrent set, which is slower.
 */
public final class RunningCalls {
  /** The value of a ticket's field {@code cell} if the call went into {@link #others}. */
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

  /**
   * Removes a call that has ended. Nothing else empties a cell, and no other call takes a full one.
   * So this needs no compare-and-set.
   */
  void remove(CallState ticket) {
    if (ticket.cell >= 0) {
      requireNonNull(cells.get()).setRelease(ticket.cell, null);
    } else if (ticket.cell == IN_MAP) {
      others.remove(ticket);
    }
  }

  /**
   * Runs {@code action} for each call that is slow now. A call in a cell stays there until it ends,
   * so the action can get the same call again at the next run.
   */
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
