"""Decides about the calls of one circuit, and counts them.

It knows no sockets and no threads. The session gives it the lock of the client, calls `Gate` with
the answers of the nodes, and does the work in `WorkQueue`.
"""
