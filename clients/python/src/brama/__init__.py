"""The Python client of Brama, a circuit breaker that all replicas of a service share."""

from ._circuit import Call, Circuit, Status
from ._client import Client, Health
from ._errors import BramaError, ClusterError, ConfigError, Rejected
from ._policy import Policy
from ._settings import VERSION
from ._subscription import Event, Subscription

__version__ = VERSION
__all__ = [
    "BramaError",
    "Call",
    "Circuit",
    "Client",
    "ClusterError",
    "ConfigError",
    "Event",
    "Health",
    "Policy",
    "Rejected",
    "Status",
    "Subscription",
]
