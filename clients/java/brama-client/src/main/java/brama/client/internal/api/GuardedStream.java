package brama.client.internal.api;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;
import static java.util.Objects.requireNonNullElse;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import brama.client.CallTimeoutException;
import brama.client.Circuit.Work;
import brama.client.internal.admission.Ticket;
import brama.client.internal.base.Alarms.Alarm;
import brama.client.internal.base.Clock;
import brama.client.internal.session.ClientRuntime;
import java.util.ArrayList;
import java.util.List;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;
import org.jspecify.annotations.Nullable;

/**
 * Follows the reader of a stream or an HTTP body, and tells the call about each item and the end. A
 * reader that stops early, or never reads, ends the call as a success.
 */
final class GuardedStream {
  /** A reader that is away for this long has left. A call with a slot or a permit waits less. */
  private static final long MAX_IDLE = 60 * SECOND;

  private final Ticket ticket;
  private final ClientRuntime runtime;
  private final long streamTimeout;

  /** The limit for the next read. For the first item, {@code timeout} can shorten it. */
  private long limit;

  /** The part of {@link #limit} that was used to open the stream. */
  private long spent;

  /** When the last read has returned, or {@code NEVER} while the reader waits. */
  private volatile long idleSince = Clock.read();

  private volatile Alarm watch;
  private @Nullable CallTimeoutException timedOut;

  GuardedStream(Ticket ticket, ClientRuntime runtime, long streamTimeout) {
    this.ticket = ticket;
    this.runtime = runtime;
    this.streamTimeout = streamTimeout;
    limit = streamTimeout;
    ticket.stopClock();
    watch = runtime.gateContext.alarms.set(Clock.read() + SECOND, this::watch);
  }

  /** Ends the call of a reader that has dropped the stream without closing it. */
  private void watch() {
    boolean blocksOthers = ticket.isProbe() || !ticket.hasItems();
    if (Clock.read() - idleSince >= (blocksOthers ? SECOND : MAX_IDLE)) {
      runtime.threads.callers.execute(ticket::succeed);
    } else if (ticket.isRunning()) {
      watch = runtime.gateContext.alarms.set(Clock.read() + SECOND, this::watch);
    }
  }

  /** Notes that the program closes the stream. If a read is still waiting, that cancels it. */
  void close() {
    watch.cancel();
    var _ = idleSince == NEVER ? ticket.cancel() : ticket.succeed();
  }

  /** Runs one read, whose result is negative at the end. One that cannot block needs no timeout. */
  <E extends Exception> int read(Work<Integer, E> source, boolean canBlock) throws E {
    idleSince = NEVER;
    ticket.resumeClock();
    try {
      int result =
          ticket.inside(
              limit == NEVER || (!canBlock && timedOut == null)
                  ? source
                  : () -> readInTime(source));
      if (result < 0) {
        ticket.succeed();
      } else {
        ticket.item(limit);
      }
      limit = streamTimeout;
      spent = 0;
      return result;
    } catch (Throwable error) {
      ticket.endWith(error);
      throw error;
    } finally {
      idleSince = Clock.read();
      if (!ticket.isRunning()) {
        watch.cancel();
      }
    }
  }

  /** Reads on a virtual thread, because only there an interrupt ends the read of a socket. */
  @SuppressWarnings("unchecked") // The source throws no other checked exception.
  private <E extends Exception> int readInTime(Work<Integer, E> source) throws E {
    if (timedOut != null) {
      throw timedOut;
    }
    var read = new FutureTask<Integer>(source::call);
    Thread.startVirtualThread(read);
    try {
      return read.get(limit - spent, NANOSECONDS);
    } catch (ExecutionException failed) {
      if (failed.getCause() instanceof Error error) {
        throw error;
      }
      throw (E) requireNonNullElse(failed.getCause(), failed);
    } catch (TimeoutException late) {
      ticket.timeOut(limit);
      timedOut = runtime.exceptions.timeout(limit, null);
      throw timedOut;
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      throw new CancellationException("the reader of the stream was interrupted");
    } finally {
      read.cancel(true);
    }
  }

  /** Waits for the first item, until {@code timeout} after the admission. An error closes all. */
  <R, T extends @Nullable Object> Stream<T> open(
      R source, Function<? super R, Stream<T>> itemsOf, long timeout) {
    idleSince = NEVER;
    ticket.resumeClock();
    Stream<?> resources = Stream.empty().onClose(() -> closeSource(source));
    try {
      Stream<T> unguarded = itemsOf.apply(source);
      resources = resources.onClose(unguarded::close);
      var items = new Items<>(unguarded.spliterator());
      limit = timeout;
      spent = Clock.read() - ticket.began;
      items.fetch();
      return streamOf(() -> items, resources);
    } catch (Throwable error) {
      ticket.endWith(error);
      try (var _ = resources) {
        throw error;
      }
    }
  }

  private static void closeSource(Object source) {
    try {
      if (source instanceof AutoCloseable closeable) {
        closeable.close();
      }
    } catch (Exception error) {
      throw new IllegalStateException("cannot close the source of the stream", error);
    }
  }

  /** Returns the items of {@code source}, and does not touch it before the program reads. */
  <T extends @Nullable Object> Stream<T> guard(Stream<T> source) {
    return streamOf(() -> new Items<>(source.spliterator()), source);
  }

  private <T extends @Nullable Object> Stream<T> streamOf(
      Supplier<Items<T>> items, Stream<?> resources) {
    return StreamSupport.stream(items, Spliterator.ORDERED, false)
        .onClose(this::close)
        .onClose(resources::close);
  }

  private final class Items<T extends @Nullable Object>
      extends Spliterators.AbstractSpliterator<T> {
    private final Spliterator<T> source;

    /** Holds an item between its read and its use, so that the reader's time does not count. */
    private final List<T> next = new ArrayList<>(1);

    Items(Spliterator<T> source) {
      super(Long.MAX_VALUE, ORDERED);
      this.source = source;
    }

    boolean fetch() {
      return !next.isEmpty() || read(() -> source.tryAdvance(next::add) ? 0 : -1, true) == 0;
    }

    @Override
    public boolean tryAdvance(Consumer<? super T> action) {
      boolean found = fetch();
      if (found) {
        action.accept(next.removeFirst());
      }
      return found;
    }
  }
}
