package brama.bench;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.util.Arrays;
import java.util.List;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.openjdk.jmh.runner.Runner;
import org.openjdk.jmh.runner.RunnerException;
import org.openjdk.jmh.runner.options.OptionsBuilder;
import org.openjdk.jmh.runner.options.TimeValue;
import org.openjdk.jmh.runner.options.VerboseMode;

/** Runs {@link Calls} with a real cluster, in short turns, so that other load hits all alike. */
public final class Comparison {
  private static final int ROUNDS = Integer.getInteger("rounds", 3);

  private Comparison() {}

  /** The argument is a pattern for the benchmarks to compare with Resilience4j's. */
  public static void main(String[] arguments) throws IOException, RunnerException {
    Process cluster =
        new ProcessBuilder(System.getenv("BRAMA_BIN"), "dev", "--free-ports", "--json")
            .redirectError(ProcessBuilder.Redirect.DISCARD)
            .start();
    try (BufferedReader output = cluster.inputReader(UTF_8)) {
      Matcher endpoint =
          Pattern.compile("127\\.0\\.0\\.1:\\d+").matcher(String.valueOf(output.readLine()));
      if (!endpoint.find()) {
        throw new IOException("brama dev has not started");
      }
      for (int threads : List.of(1, 8)) {
        compare(arguments[0], endpoint.group(), threads);
      }
    } finally {
      cluster.destroy();
    }
  }

  private static void compare(String pattern, String endpoint, int threads) throws RunnerException {
    var options =
        new OptionsBuilder()
            .include(pattern)
            .include("successResilience4j")
            .param("endpoint", endpoint)
            .threads(threads)
            .forks(1)
            // Otherwise a busy machine would measure code that is not compiled yet.
            .jvmArgsAppend("-Xbatch")
            .warmupIterations(3)
            .warmupTime(TimeValue.seconds(1))
            .measurementIterations(1)
            .measurementTime(TimeValue.seconds(1))
            .timeUnit(TimeUnit.NANOSECONDS)
            .shouldFailOnError(true)
            .verbosity(VerboseMode.SILENT)
            .build();
    var times = new TreeMap<String, double[]>();
    for (int round = 0; round < ROUNDS; round++) {
      for (var run : new Runner(options).run()) {
        var result = run.getPrimaryResult();
        times.computeIfAbsent(result.getLabel(), label -> new double[ROUNDS])[round] =
            1 / result.getScore();
      }
    }
    times.forEach(
        (label, rounds) -> {
          System.out.printf("%d threads  %-26s", threads, label);
          Arrays.stream(rounds).forEach(time -> System.out.printf(" %6.0f", time));
          double[] own = times.get(label.replaceFirst("Brama.*", "Resilience4j"));
          String ratio = own == null ? "" : ", ratio %.2f".formatted(median(rounds) / median(own));
          System.out.println("  ns for each call" + ratio);
        });
  }

  private static double median(double[] values) {
    return Arrays.stream(values).sorted().toArray()[values.length / 2];
  }
}
