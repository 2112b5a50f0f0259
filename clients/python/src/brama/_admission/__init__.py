"""Admits or rejects the calls of one circuit, and counts their outcomes for the cluster.

The rules of a policy run in the cluster, but a call must not wait for a round trip. So the cluster
sends each client a *view* of the circuit, which says whether to admit calls. The client decides
from that, and reports outcomes in the background. For example, five calls fail, the client reports
them, and the next view tells all clients to reject calls for 60 s.

Begin with `gate.py`, which has all that one process knows about one circuit. `decide.py` admits a
call, and `recorder.py` counts its end. docs/internals/protocol.md specifies this for all clients.

This package knows no sockets and no threads. The package `_session` has those. It supplies the lock
of the client, calls `Gate` with the answers of the nodes, and does the work in `WorkQueue`.
"""
