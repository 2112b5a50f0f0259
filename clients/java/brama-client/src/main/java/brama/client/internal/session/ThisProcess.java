package brama.client.internal.session;

import static brama.client.internal.base.Clock.MILLI;

import brama.client.internal.base.Clock;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.SecureRandom;
import java.util.HexFormat;

/**
 * The host name, id and age of this process, which requests tell the nodes. Only background threads
 * load this class, because its initialization can block.
 */
final class ThisProcess {
  static final String HOST = host();
  static final long PID = ProcessHandle.current().pid();

  private static final SecureRandom RANDOM = new SecureRandom();

  private ThisProcess() {}

  /** Returns 16 random bytes, as sessions, permits and instances have them. */
  static String randomId() {
    var bytes = new byte[16];
    RANDOM.nextBytes(bytes);
    return HexFormat.of().formatHex(bytes);
  }

  static long ageMillis() {
    try {
      return ManagementFactory.getRuntimeMXBean().getUptime();
    } catch (LinkageError withoutTheModule) {
      return Clock.read() / MILLI;
    }
  }

  private static String host() {
    try {
      // `getLocalHost` also resolves the name, which can take seconds.
      Path linux = Path.of("/proc/sys/kernel/hostname");
      return Files.exists(linux)
          ? Files.readAllLines(linux).get(0)
          : InetAddress.getLocalHost().getHostName();
    } catch (IOException unknown) {
      return "";
    }
  }
}
