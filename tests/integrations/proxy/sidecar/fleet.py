"""A proxy and a Python client share one circuit."""

from contextlib import suppress
from urllib.error import HTTPError
from urllib.request import urlopen

import brama
from conformance.expect import PATIENCE, until

from .page import command_of
from .stage import Stage
from .upstream import Request, Response, Upstream, json_response, unavailable

# So many failures in a row open a circuit with the built-in policy.
MAX_ATTEMPTS = 5


def healthy(_: Request) -> Response:
    return json_response(200, {})


def rejects(circuit: brama.Circuit, upstream: Upstream) -> bool:
    """Makes a call with the Python client, and tells whether it was rejected."""
    try:
        with suppress(HTTPError), circuit.guard():
            urlopen(upstream.url, timeout=PATIENCE).close()
    except brama.Rejected:
        return True
    return False


def check(stage: Stage) -> None:
    variables = stage.variables
    with brama.Client(
        endpoints=variables["BRAMA_ENDPOINTS"].split(","),
        ca=variables["BRAMA_CA"],
        token_file=variables["BRAMA_TOKEN_FILE"],
        service="reports",
        timeout=PATIENCE,
    ) as client:
        check_outage(stage, client.circuit("payments", scope="outage"))
        check_opening(stage, client.circuit("payments", scope="opening"))


def check_outage(stage: Stage, circuit: brama.Circuit) -> None:
    """The proxy creates the circuit, so it is adaptive."""
    upstream = stage.upstream(healthy, tls=False)
    proxy = stage.proxy([*command_of("payments"), "--scope", "outage"], upstream)
    assert not proxy.rejects()
    until(lambda: "error" in stage.status("payments", "outage"), False)
    assert stage.status("payments", "outage")["circuit"]["policy"]["own"] == ["adaptive"]

    def call_both() -> dict[str, object]:
        return {
            "proxy": proxy.rejects(),
            "python": rejects(circuit, upstream),
            "is": circuit.status().condition,
        }

    assert not rejects(circuit, upstream)
    until(lambda: circuit.status().successes, 2)
    upstream.api = unavailable
    until(call_both, {"proxy": True, "python": True, "is": "down"})
    upstream.api = healthy
    until(call_both, {"proxy": False, "python": False, "is": "healthy"})


def check_opening(stage: Stage, circuit: brama.Circuit) -> None:
    """The client creates the circuit, with the built-in policy. It has no failure of its own."""
    circuit.register()
    failing, working = stage.upstream(unavailable, tls=False), stage.upstream(healthy, tls=False)
    proxy = stage.proxy([*command_of("payments"), "--scope", "opening"], failing)
    assert [proxy.rejects() for _ in range(MAX_ATTEMPTS)] == MAX_ATTEMPTS * [False]
    until(lambda: circuit.status().state, "open")
    until(lambda: rejects(circuit, working))
