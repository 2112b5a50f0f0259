"""Admits or rejects the calls of one circuit, and counts their outcomes for the cluster.

The rules of a policy run in the cluster, but a call must not wait for a round trip. So the cluster
sends each client a *view* of the circuit, which says whether to admit calls. The client decides
from the view, and reports outcomes in the background. For example, five calls fail and the client
reports them. The cluster opens the circuit, and its next view tells all clients to reject calls.

Begin with `gate.py`. Its class `Gate` has all that one process knows about one circuit. `decide.py`
admits or rejects a call, and `recorder.py` counts the call's outcome. docs/internals/protocol.md
specifies this for all clients.

This package opens no sockets and starts no threads. The package `_session` does both. It supplies
the client's one lock, and passes the answers of the cluster's nodes to each `Gate`. When a gate
needs something from the cluster, it leaves a request in the `WorkQueue`, and `_session` sends it.
"""
