import brama.client.CallTimeoutException;
import brama.client.RejectedException;
import io.github.resilience4j.circuitbreaker.CallNotPermittedException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Makes one call in a thread of its own. It leaves by an interrupt, or by its future. */
final class Caller {
  final Guard guard;
  private final String name;
  private final Program.Command command;
  private final Work work;

  /** Completes when the caller leaves, with what it gets for that. */
  private final CompletableFuture<String> left = new CompletableFuture<>();

  Caller(String name, Guard guard, Program.Command command) {
    this.name = name;
    this.guard = guard;
    this.command = command;
    work = new Work(name, command.work(), command.error());
  }

  /** An error of the call cancels the group. */
  void start(List<Caller> group) {
    new Thread(() -> run(group)).start();
  }

  void release() {
    work.release();
  }

  void feed() {
    work.feed();
  }

  void cancel() {
    left.complete("cancelled");
  }

  private void run(List<Caller> group) {
    String got;
    try {
      Object result = guard.isAsync() ? callAsync() : call();
      got = String.valueOf(result instanceof Future<?> later ? later.get() : result);
    } catch (Throwable error) {
      got = describe(error);
      group.stream().filter(other -> other != this).forEach(Caller::cancel);
    }
    Program.print(Map.of("event", "ended", "call", name, "got", got));
  }

  private Object call() throws Exception {
    left.thenRun(Thread.currentThread()::interrupt);
    if (command.limitMs() != null) {
      left.completeOnTimeout("limit", command.limitMs(), TimeUnit.MILLISECONDS);
    }
    return guard.call(command.nested() ? () -> guard.call(work::run) : work::run);
  }

  private Future<Object> callAsync() {
    CompletableFuture<Object> result =
        guard.callAsync(command.nested() ? () -> guard.callAsync(work::start) : work::start);
    left.thenRun(() -> result.cancel(true));
    if (command.limitMs() != null) {
      result.orTimeout(command.limitMs(), TimeUnit.MILLISECONDS);
    }
    return result;
  }

  private String describe(Throwable error) {
    if (work.hasRaised(error)) {
      return "error";
    } else if (error instanceof ExecutionException || error instanceof CompletionException) {
      return describe(error.getCause());
    } else if (error instanceof Work.WorkError || error instanceof Work.GetterError) {
      return "error";
    } else if (error instanceof RejectedException || error instanceof CallNotPermittedException) {
      return "rejected";
    } else if (error instanceof CallTimeoutException) {
      return "timeout";
    } else if (error instanceof TimeoutException) {
      return "limit";
    }
    String other = "other:" + error.getClass().getSimpleName();
    boolean ended = error instanceof InterruptedException || error instanceof CancellationException;
    return ended ? left.getNow(other) : other;
  }
}
