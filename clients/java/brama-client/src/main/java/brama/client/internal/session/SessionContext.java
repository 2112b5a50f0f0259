package brama.client.internal.session;

import brama.client.internal.admission.context.GateContext;
import brama.client.internal.admission.context.Uplink;
import brama.client.internal.base.Alarms;
import brama.client.internal.base.Exceptions;
import brama.client.internal.base.Threads;
import brama.client.internal.transport.Network;

/** The lower layers of one client, which all its tasks use: those of the gates, and the network. */
final class SessionContext extends GateContext {
  final Network network;
  final Threads threads;
  final Exceptions exceptions;

  SessionContext(Network network, Uplink uplink) {
    super(
        network.settings,
        network.log,
        network.stalls,
        new Alarms(network.threads),
        network.status,
        network.pace,
        uplink);
    this.network = network;
    threads = network.threads;
    exceptions = network.exceptions;
  }
}
