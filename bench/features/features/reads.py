"""The rows that read a cluster with `n` circuits, as `writes.fill` has left it."""

import json
from contextlib import ExitStack, closing
from urllib.parse import quote

from .api import Http
from .circuits import LAST_EVENT, NAME, SAMPLE, arguments, in_first_scope, name, path
from .meter import SMALL_CALLS, Meter, at_least, count

# The default size of a page of incidents, and of the audit.
PAGE = 1000
FILTER = f'event.reason == "{LAST_EVENT}"'


def circuits(meter: Meter, n: int) -> None:
    http, grpc, scope = meter.cluster.http, meter.cluster.grpc, in_first_scope(n)
    identifier = name(SAMPLE)["identifier"]
    meter.note_idle("idle, each second")
    meter.read_cli("`status NAME`", ["status", *arguments(SAMPLE)], NAME, 1)
    meter.read_cli("`status NAME`, without its scope", ["status", identifier], "did you mean", 1, code=3)
    for row, work in {
        "HTTP: status": lambda: http.json(path(1))["circuit"]["generation"],
        "gRPC: status": lambda: grpc.call("Circuits/Status", {"name": name(1)}).circuit.generation,
    }.items():
        meter.read(row, work, 1, SMALL_CALLS)
    for row, command, size in [
        ("`list`", "list", n),
        ("`list --json`", "list --json", n),
        ("`list --select`, 1,000 by scope", "list --select scope=s000", scope),
        ("`list --select`, one by name", f"list --select name=host-{SAMPLE:06}*", 1),
        ("`list --prefix`, ten", "list --prefix host-00001", 10),
        ("`list --select`, a twentieth", "list --select metadata.team=t3", n // 20),
        ("`list --condition down`, a twentieth", "list --condition down", n // 20 + 1),
        ("`watch --snapshot-only`", "watch --snapshot-only", n),
        ("`export --with-code`", "export --with-code", n),
        ("`export --with-code`, 1,000 by scope", "export --with-code --scope s000", scope),
    ]:
        meter.read_cli(row, command.split(), NAME, size)

    def http_pages(token: str = "") -> int:
        page = http.json(f"/v1/circuits?page_size=1000&page_token={quote(token)}")
        return len(page.pop("circuits")) + (http_pages(token) if (token := page["next_page_token"]) else 0)

    def grpc_pages(token: str = "") -> int:
        page = grpc.call("Circuits/List", {"page_size": 1000, "page_token": token})
        return len(page.circuits) + (grpc_pages(page.next_page_token) if page.next_page_token else 0)

    def grpc_snapshot() -> int:
        return sum(len(part.snapshot.circuits) for part in grpc.call("Events/Watch", {"snapshot_only": True}))

    meter.read("HTTP: list all", http_pages, n)
    meter.read("gRPC: list all", grpc_pages, n)
    by_name = f"/v1/circuits?selector.identifier={identifier}"
    request = {"selector": {"identifier": identifier}}
    meter.read_api("list one by name", by_name, "Circuits/List", request, "circuits", 1)
    meter.read("HTTP: snapshot", lambda: count(NAME, http.stream("/v1/watch", "event: synced")), n)
    meter.read("gRPC: snapshot", grpc_snapshot, n)
    meter.read_cli("`top --once`", ["top", "--once"], NAME, at_least(1))
    meter.read_cli("`cluster status`", ["cluster", "status"], r"^\d +voter", 3)
    meter.read("HTTP: `/metrics`", lambda: count("^brama_circuits{", http.text("/metrics")), 3, 10)
    for limit in (1000, 10_000):
        _metrics_of_circuits(meter, limit, min(n, limit))


def _metrics_of_circuits(meter: Meter, limit: int, size: int) -> None:
    def read() -> int:
        return count("^brama_circuit_condition{", meter.cluster.http.text(f"/metrics/circuits?limit={limit}"))

    meter.read(f"HTTP: `/metrics/circuits`, up to {limit:,}", read, size)


def events(meter: Meter, n: int) -> None:
    """Replays of the event log, which keeps 100,000 events."""
    http, grpc = meter.cluster.http, meter.cluster.grpc
    http.close()
    status = http.json("/v1/cluster")
    # Conditions can change without calls, and these events follow the last one.
    kept = status["header"]["revision"] - status["oldest_revision"] + 1
    most = range(kept * 9 // 10, kept + 1)
    for row, flags, size in [
        ("`events --from oldest`", [], most),
        ("`events`, `--filter` with `==`", ["--filter", FILTER], range(1, 2)),
        (
            "`events`, `--filter` with `matches`",
            ["--filter", 'event.reason.matches("^last-.*t$")'],
            range(1, 2),
        ),
        ("`events`, `--name`", ["--name", *arguments(n - 1)], range(1, 5)),
    ]:
        meter.read_cli(row, ["events", "--from", "oldest", *flags], NAME, size, until=LAST_EVENT)

    def with_http(query: str) -> int:
        return count('"event":', http.stream(f"/v1/events?from=oldest{query}", LAST_EVENT))

    def with_grpc(expression: str) -> int:
        responses = grpc.stream("Events/Subscribe", {"oldest": True, "filter": expression})
        found = (response.event for response in responses if response.HasField("event"))
        return next((count for count, event in enumerate(found, 1) if event.reason == LAST_EVENT), 0)

    meter.read("HTTP: all events", lambda: with_http(""), most)
    meter.read("HTTP: events with a filter", lambda: with_http(f"&filter={quote(FILTER)}"), 1)
    meter.read("gRPC: all events", lambda: with_grpc(""), most)
    meter.read("gRPC: events with a filter", lambda: with_grpc(FILTER), 1)


def recent_past(meter: Meter, n: int) -> None:
    sample, request = arguments(SAMPLE), {"name": name(SAMPLE)}
    meter.read_cli("`incidents`, a tenth have one", ["incidents"], NAME, n // 10 + 1)
    meter.read_cli("`incidents NAME`", ["incidents", *sample], NAME, 1)
    page = min(n // 20 + 1, PAGE) + min(n // 20, PAGE)
    meter.read_api("a page of incidents", "/v1/incidents", "Monitor/ListIncidents", {}, "incidents", page)
    of_one = path(SAMPLE, "/incidents")
    meter.read_api("incidents of one", of_one, "Monitor/ListIncidents", request, "incidents", 1)
    meter.read_cli("`history NAME`", ["history", *sample], ": 7 calls, 5 failed .* opened 1 time", 1)
    trial = ["try-policy", *sample, "--max-attempts", "3"]
    meter.read_cli("`try-policy NAME`", trial, "7 calls in 1d, really opened 1 time", 1)
    meter.read_cli("`audit`, a twentieth changed", ["audit"], NAME, n // 20 + 1)


def audit_after_bulk(meter: Meter, n: int) -> None:
    """After `writes.modes`."""
    meter.settle()
    meter.read_cli("`audit`, all changed", ["audit"], "mode_changed.*forced_closed", n)
    page = range(min(n, PAGE), PAGE + 1)
    meter.read_api("a page of the audit", "/v1/audit", "History/Audit", {}, "events", page)


def clients(meter: Meter, n: int) -> None:
    """A client for each 100 circuits has a stream of these. There are ten services."""
    cluster, total = meter.cluster, n // 100
    with ExitStack() as streams:
        for k in range(total):
            client = {"instance": f"{k:032x}", "service": f"service{k % 10}", "host": f"pod{k}"}
            body = {"client": client, "circuits": [{"name": name(i)} for i in range(100 * k, 100 * k + 100)]}
            http = streams.enter_context(closing(Http(cluster.client_ports[1 + k % 3])))
            streams.enter_context(http.open("/v1/client/watch", json.dumps(body).encode())).readline()
        meter.settle()
        meter.read_cli("`clients`, one for each 100 circuits", ["clients"], r"pod\d", total)
        meter.read_cli("`clients --circuit`", ["clients", "--circuit", *arguments(SAMPLE)], "service0", 1)
        used = min(100 * len(range(0, total, 10)), 1000)
        meter.read_cli("`clients --service`, a tenth", ["clients", "--service", "service0"], NAME, used)
        # The program that has registered the circuits can still be listed.
        listed = range(total, total + 3)
        meter.read_api("clients", "/v1/clients", "Monitor/ListClients", {}, "clients", listed)
    meter.settle()
