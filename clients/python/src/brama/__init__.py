"""The Python client of Brama, a circuit breaker that all replicas of a service share."""

from ._circuit import Call, Circuit, Status
from ._client import Client, Health
from ._errors import BramaError, CallTimeout, ClusterError, ConfigError, Rejected
from ._policy import Policy
from ._rules import Outcome
from ._settings import VERSION
from ._subscription import Event, Subscription

__version__ = VERSION
__all__ = [
    "BramaError",
    "Call",
    "CallTimeout",
    "Circuit",
    "Client",
    "ClusterError",
    "ConfigError",
    "Event",
    "Health",
    "Outcome",
    "Policy",
    "Rejected",
    "Status",
    "Subscription",
]
