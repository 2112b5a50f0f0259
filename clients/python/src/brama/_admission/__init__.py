"""Admits or rejects the calls of one circuit, and counts their outcomes for the cluster.

Begin with `gate.py`. docs/internals/protocol.md explains the terms. This package opens no sockets
and starts no threads: `_session` does both, and supplies the client's one lock.
"""
