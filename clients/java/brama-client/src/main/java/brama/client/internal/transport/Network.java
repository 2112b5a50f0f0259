package brama.client.internal.transport;

import brama.client.ClusterException;
import brama.client.internal.base.ClientStatus;
import brama.client.internal.base.Exceptions;
import brama.client.internal.base.Log;
import brama.client.internal.base.Pace;
import brama.client.internal.base.Settings;
import brama.client.internal.base.Stalls;
import brama.client.internal.base.Threads;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import javax.net.ssl.SSLException;

/** What the connections of a client share: the nodes, the credentials and the timeouts. */
public final class Network {
  public final Nodes nodes;
  public final WarmUp warmUp = new WarmUp();
  public final Set<Connection> connections = ConcurrentHashMap.newKeySet();
  final Credentials credentials;
  public final Settings settings;
  public final Threads threads;
  public final Log log;
  public final Stalls stalls;
  public final ClientStatus status;
  public final Pace pace;
  public final Exceptions exceptions;

  /** {@code onUnreachable} runs when the latest attempt on each node has failed. */
  public Network(
      Settings settings,
      Threads threads,
      Log log,
      Stalls stalls,
      ClientStatus status,
      Pace pace,
      Exceptions exceptions,
      Runnable onUnreachable) {
    credentials = new Credentials(settings);
    nodes = new Nodes(settings.endpoints, onUnreachable);
    this.settings = settings;
    this.threads = threads;
    this.log = log;
    this.stalls = stalls;
    this.status = status;
    this.pace = pace;
    this.exceptions = exceptions;
  }

  /** Notes a failed attempt, and logs it with a hint unless the error is temporary. */
  public void explain(ClusterException error) {
    if (status.closed) {
      return;
    }
    String text = String.valueOf(error.getMessage());
    int code = error.status();
    status.lastError = text;
    if (code == 404 || code == 501) {
      log.warn(
          "this client needs nodes of Brama 0.13.0 or later, at feature level 7 or higher. Upgrade"
              + " the nodes, and then run `brama cluster upgrade`",
          text);
    } else if (code == 401 || code == 403 || error.getCause() instanceof SSLException) {
      log.warn("check the token and the certificates", text);
    } else if (!error.isTemporary()) {
      log.warn("a node refuses the client", text);
    }
  }
}
