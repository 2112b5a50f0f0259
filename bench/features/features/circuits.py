"""The circuits of a cluster, by their numbers."""

# A selector of one scope has the same answer at each size.
SCOPE_SIZE = 1000
# A pattern for a circuit's name.
NAME = r"host-\d{6}\.example"
# This circuit has an incident that has ended.
SAMPLE = 10
# The reason of the last event before the reads.
LAST_EVENT = "last-event"


def name(number: int) -> dict[str, str]:
    return {"scope": f"s{number // SCOPE_SIZE:03}", "identifier": f"host-{number:06}.example"}


def arguments(number: int) -> list[str]:
    """Names the circuit in a command."""
    return [name(number)["identifier"], "--scope", name(number)["scope"]]


def path(number: int, action: str = "") -> str:
    """Its path in the HTTP API, with a query."""
    return "/v1/circuits/{identifier}{action}?scope={scope}".format(**name(number), action=action)


def team(number: int) -> str:
    """Its metadata `team`. Each team has a twentieth of the circuits."""
    return f"t{number % 20}"


def in_first_scope(circuits: int) -> int:
    return min(circuits, SCOPE_SIZE)
