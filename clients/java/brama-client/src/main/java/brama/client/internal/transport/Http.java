package brama.client.internal.transport;

import static java.nio.charset.StandardCharsets.UTF_8;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.Settings.Endpoint;
import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.util.Locale;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import org.jspecify.annotations.Nullable;

/**
 * A minimal HTTP/1.1 client on one socket. The JDK's client cannot choose among the addresses of a
 * name, and does not work while the common pool is busy. Only closing the socket ends the wait for
 * a response.
 */
final class Http {
  static final int MAX_MESSAGE = 16 << 20;

  private static final int MAX_HEAD = 128 << 10;

  private final Socket socket;
  private final Endpoint endpoint;
  private final InputStream in;
  private final OutputStream out;

  // The bytes from `at` to `filled` have arrived, and are not read yet.
  private final byte[] buffer = new byte[8192];
  private int at;
  private int filled;

  /** The bytes that are left of the body or chunk. Negative if the body ends with the socket. */
  private long left;

  private boolean chunked;
  private boolean keepsAlive;

  /** Connects. Each wait for the node in here ends after {@code timeout}. */
  Http(Socket raw, Endpoint endpoint, InetAddress address, Tls tls, long timeout)
      throws IOException {
    int millis = (int) Math.max(timeout / Clock.MILLI, 1);
    raw.setTcpNoDelay(true);
    raw.setSoTimeout(millis);
    raw.connect(new InetSocketAddress(address, endpoint.port()), millis);
    this.endpoint = endpoint;
    socket = endpoint.tls() ? encrypt(raw, endpoint, tls.context()) : raw;
    socket.setSoTimeout(0);
    in = socket.getInputStream();
    out = socket.getOutputStream();
  }

  private static Socket encrypt(Socket raw, Endpoint endpoint, SSLContext tls) throws IOException {
    String host = endpoint.host().replaceAll("[\\[\\]]|\\.$", "");
    var secure = (SSLSocket) tls.getSocketFactory().createSocket(raw, host, endpoint.port(), true);
    SSLParameters parameters = secure.getSSLParameters();
    parameters.setEndpointIdentificationAlgorithm("HTTPS");
    parameters.setApplicationProtocols(new String[] {"http/1.1"});
    secure.setSSLParameters(parameters);
    secure.startHandshake();
    return secure;
  }

  /** Sends a POST, or without a body a GET. Returns the status of the response. */
  int send(String path, String token, @Nullable Json body) throws IOException {
    byte[] content = body == null ? new byte[0] : Json.write(body).getBytes(UTF_8);
    var head = new StringBuilder(body == null ? "GET " : "POST ").append(path);
    head.append(" HTTP/1.1\r\nHost: ").append(endpoint).append("\r\n");
    if (!token.isEmpty()) {
      head.append("Authorization: Bearer ").append(token).append("\r\n");
    }
    if (body != null) {
      head.append("Content-Type: application/json\r\nContent-Length: ")
          .append(content.length)
          .append("\r\n");
    }
    var request = new ByteArrayOutputStream();
    request.writeBytes(head.append("\r\n").toString().getBytes(UTF_8));
    request.writeBytes(content);
    request.writeTo(out);
    int status = readHead();
    while (status < 200) {
      status = readHead();
    }
    return status;
  }

  private int readHead() throws IOException {
    String first = line();
    if (!first.startsWith("HTTP/1.") || first.length() < 12) {
      throw new IOException("the response is not HTTP/1.1; a node with TLS needs BRAMA_CA");
    }
    int status = Integer.parseInt(first.substring(9, 12));
    left = status == 204 || status == 304 ? 0 : -1;
    chunked = false;
    keepsAlive = first.startsWith("HTTP/1.1");
    int size = 0;
    for (String header = line(); !header.isEmpty(); header = line()) {
      size += header.length();
      if (size > MAX_HEAD) {
        throw new IOException("the headers are too long");
      }
      String[] parts = header.toLowerCase(Locale.ROOT).split(":", 2);
      String value = parts[parts.length - 1].strip();
      switch (parts[0]) {
        case "content-length" -> left = Long.parseLong(value);
        case "transfer-encoding" -> chunked = value.endsWith("chunked");
        case "connection" -> keepsAlive &= !value.contains("close");
        default -> {}
      }
    }
    left = chunked ? 0 : left;
    return status;
  }

  /** Returns the body up to the byte {@code end}, or all of it for -1. Null after its end. */
  @Nullable String readUntil(int end) throws IOException {
    var text = new ByteArrayOutputStream();
    while (hasMoreBody()) {
      int start = at;
      int limit = left < 0 ? filled : at + (int) Math.min(left, filled - at);
      while (at < limit && (buffer[at] & 0xff) != end) {
        at++;
      }
      text.write(buffer, start, at - start);
      boolean found = at < limit;
      at += found ? 1 : 0;
      left -= left < 0 ? 0 : at - start;
      if (text.size() > MAX_MESSAGE) {
        throw new IOException("a message is too long");
      } else if (found) {
        return text.toString(UTF_8);
      }
    }
    return end < 0 ? text.toString(UTF_8) : null;
  }

  /** Returns whether the response is complete, and the node takes another request. */
  boolean isReusable() {
    return keepsAlive && left == 0 && !chunked;
  }

  /** Looks for a millisecond whether the node has closed the idle connection. */
  boolean isAlive() {
    try {
      socket.setSoTimeout(1);
      try {
        fill();
      } finally {
        socket.setSoTimeout(0);
      }
      return false;
    } catch (IOException error) {
      return error instanceof SocketTimeoutException;
    }
  }

  /** Waits until the buffer has a byte of the body. Returns false at its end. */
  private boolean hasMoreBody() throws IOException {
    if (left == 0 && chunked) {
      String size = line();
      // The empty line is the end of the chunk before.
      left = Long.parseLong((size.isEmpty() ? line() : size).split(";", 2)[0].strip(), 16);
      chunked = left > 0;
      while (!chunked && !line().isEmpty()) {
        keepsAlive = false; // after trailers
      }
    }
    if (left > 0) {
      expectMore();
    }
    return left != 0 && fill();
  }

  private String line() throws IOException {
    var line = new StringBuilder();
    for (int c = next(); c != '\n'; c = next()) {
      if (line.append((char) c).length() > MAX_HEAD) {
        throw new IOException("a header is too long");
      }
    }
    return line.toString().strip();
  }

  private int next() throws IOException {
    expectMore();
    return buffer[at++] & 0xff;
  }

  private void expectMore() throws IOException {
    if (!fill()) {
      throw new EOFException("the connection was closed");
    }
  }

  /** Waits until the buffer has a byte. Returns false if the node has closed the connection. */
  private boolean fill() throws IOException {
    if (at == filled) {
      filled = Math.max(in.read(buffer, 0, buffer.length), 0);
      at = 0;
    }
    return at < filled;
  }
}
