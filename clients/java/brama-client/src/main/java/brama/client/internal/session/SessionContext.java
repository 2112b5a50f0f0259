package brama.client.internal.session;

import brama.client.internal.admission.context.GateContext;
import brama.client.internal.base.ClientStatus;
import brama.client.internal.base.Exceptions;
import brama.client.internal.base.Log;
import brama.client.internal.base.Pace;
import brama.client.internal.base.Settings;
import brama.client.internal.base.Stalls;
import brama.client.internal.base.Threads;
import brama.client.internal.transport.Network;

/** The lower layers of one client, which all its tasks use. */
record SessionContext(
    Settings settings,
    Exceptions exceptions,
    Threads threads,
    Stalls stalls,
    Pace pace,
    Log log,
    ClientStatus status,
    Network network,
    GateContext gateContext) {}
