package brama.client;

import static java.util.Objects.requireNonNull;
import static java.util.Objects.requireNonNullElse;

import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.BindException;
import java.net.DatagramSocket;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Stream;

/** A cluster of one node, which has no elections. The tests in `integration` use it too. */
public final class LocalNode {
  /** These mark the ports for all tests of the project, as in tests/conformance. */
  private static final List<DatagramSocket> MARKS = new ArrayList<>();

  private LocalNode() {}

  /** Starts the program BRAMA_BIN until the JVM ends, and returns its port when it is ready. */
  public static int start() {
    String program = requireNonNull(System.getenv("BRAMA_BIN"), "BRAMA_BIN must name `brama`");
    String parent =
        requireNonNullElse(System.getenv("TMPDIR"), System.getProperty("java.io.tmpdir"));
    try {
      File folder = Files.createTempDirectory(Path.of(parent), "brama-spring").toFile();
      File log = new File(folder, "log");
      int port = reservePort();
      String peer = "127.0.0.1:" + reservePort();
      Process process =
          new ProcessBuilder(
                  program,
                  "serve",
                  "--id=1",
                  "--data-dir=" + new File(folder, "data"),
                  "--client-listen=127.0.0.1:" + port,
                  "--peer-listen=" + peer,
                  "--members=1=" + peer,
                  // A write that outlasts this timeout makes the disk count as slow.
                  "--set=raft.election_timeout_max=60s",
                  "--set=raft.election_timeout_min=45s",
                  "--log-level=error")
              .redirectErrorStream(true)
              .redirectOutput(log)
              .start();
      Runnable stop =
          () -> {
            process.destroyForcibly().onExit().join();
            delete(folder);
          };
      Runtime.getRuntime().addShutdownHook(new Thread(stop));
      while (!isReady(port)) {
        if (!process.isAlive()) {
          throw new IOException("the node has ended: " + Files.readString(log.toPath()));
        }
        Thread.sleep(50);
      }
      return port;
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    } catch (InterruptedException interrupt) {
      throw new IllegalStateException("the node does not get ready", interrupt);
    }
  }

  private static boolean isReady(int port) {
    try {
      URI.create("http://127.0.0.1:" + port + "/readyz").toURL().openStream().close();
      return true;
    } catch (IOException notYet) {
      return false;
    }
  }

  private static void delete(File file) {
    Stream.of(requireNonNullElse(file.listFiles(), new File[0])).forEach(LocalNode::delete);
    file.delete();
  }

  /** The range is below the ports that the system gives to connections. */
  private static int reservePort() throws IOException {
    InetAddress loopback = InetAddress.getLoopbackAddress();
    for (int attempt = 1; ; attempt++) {
      int port = ThreadLocalRandom.current().nextInt(7_500, 9_980);
      try {
        MARKS.add(new DatagramSocket(port, loopback));
        new ServerSocket(port, 1, loopback).close();
        return port;
      } catch (BindException taken) {
        if (attempt == 1000) {
          throw taken;
        }
      }
    }
  }
}
