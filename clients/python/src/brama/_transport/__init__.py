"""Connections, TLS, and the choice of a node. It knows no circuits."""

from .._errors import ClusterError


# A command can raise this error, so tracebacks and pickles have the name of its module.
class Redirected(ClusterError):
    """The client has ended an attempt, because another node has answered first."""
