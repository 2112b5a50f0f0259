"""The rows that change a cluster with `n` circuits."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import count as numbers_from
from typing import Any

from .circuits import LAST_EVENT, NAME, SAMPLE, arguments, in_first_scope, name, path, team
from .meter import ATTEMPTS, SMALL_CALLS, Meter, at_least, count, number
from .process import RowError, pauses

POLICY = {"max_attempts": 5, "expiry": {"ms": 3_600_000}}
# Half of the events that the log keeps.
PACE = 50_000


def fill(meter: Meter, n: int) -> None:
    """Each circuit has a success. Each tenth one then has an incident, and half of these end."""
    http, grpc = meter.cluster.http, meter.cluster.grpc
    for _ in pauses("leadership of node 1", 0.5):
        if http.json("/v1/cluster").get("leader_id") == 1:
            break
        meter.cli("cluster", "transfer-leader", "1")
    meter.cli("cluster", "limits", "--max-circuits", str(n))
    meter.settle()

    def with_http(body: dict[str, Any]) -> int:
        return sum(item["result"] == "applied" for item in http.json("/v1/reports", body)["items"])

    def with_grpc(body: dict[str, Any]) -> int:
        return sum(item.generation > 0 for item in grpc.call("Circuits/Report", body).items)

    def report(send: Callable[[dict[str, Any]], int], numbers: range, outcomes: list[str]) -> int:
        item = {"outcomes": outcomes, "reason": "refused"}
        parts = _paced(meter, numbers, 1000)
        return sum(send({"items": [{"name": name(i), **item} for i in part]}) for part in parts)

    def register() -> int:
        return sum(_register(meter, "crawler", part) for part in _paced(meter, range(n), 500))

    meter.write("HTTP: register all, 500 a request", register, n)
    meter.write("gRPC: report a call of all", lambda: report(with_grpc, range(n), ["OUTCOME_SUCCESS"]), n)
    meter.write("HTTP: report a call of all", lambda: report(with_http, range(n), ["success"]), n)
    meter.write("HTTP: open a tenth", lambda: report(with_http, range(0, n, 10), ["failure"] * 5), n // 10)
    _bulk(
        meter, "`close --select`, a twentieth", ["close", f"--select=metadata.team={team(SAMPLE)}"], n // 20
    )
    meter.cli("open", *arguments(n - 1), "--reason", LAST_EVENT)
    # The traffic of a call is known for a short time.
    meter.read_cli("`top --once`, all have calls", ["top", "--once"], NAME, at_least(1))
    meter.read_api("traffic, 100", "/v1/traffic", "Monitor/ListTraffic", {}, "circuits", 100)
    of_one, request = path(0, "/traffic"), {"name": name(0)}
    meter.read_api("traffic of one", of_one, "Monitor/ListTraffic", request, "circuits", 1)


def single_calls(meter: Meter, n: int) -> None:
    """What a script or a program without a client does for each call."""
    http, grpc = meter.cluster.http, meter.cluster.grpc
    request = {"name": name(1)}
    meter.read_cli("`acquire`", ["acquire", *arguments(1)], "^admitted", 1)
    meter.read_cli("`success`", ["success", *arguments(1)], ": closed", 1)
    for row, work in {
        "HTTP: acquire": lambda: http.json(path(1, "/acquire"), {})["admitted"],
        "gRPC: acquire": lambda: grpc.call("Circuits/Acquire", request).admitted,
        "HTTP: success": lambda: http.json(path(1, "/success"), {})["generation"],
        "gRPC: success": lambda: grpc.call("Circuits/Success", request).generation,
    }.items():
        meter.read(row, work, 1, SMALL_CALLS)


def policies(meter: Meter, n: int) -> None:
    """Files, commands, and the policies in the code of programs."""
    size = in_first_scope(n)
    entry = '[[circuit]]\nscope = "{scope}"\nname = "{identifier}"\nmax_attempts = 7\n'

    def file(owner: str, text: str) -> str:
        written = meter.cluster.folder / f"{owner}.toml"
        written.write_text(f'owner = "{owner}"\n{text}')
        return str(written)

    one = file("one", entry.format(**name(1)))
    many = file("many", "".join(entry.format(**name(i)) for i in range(size)))
    defaults = file("defaults", '[defaults]\nprobe_timeout = "17s"\n')
    meter.read_cli("`diff`, one entry", ["diff", one], r"^\+ circuit", 1, code=12)
    meter.read_cli("`diff`, 1,000 entries", ["diff", many], r"^\+ circuit", size, code=12)
    effect = r"effect on ([\d,]+) circuits"
    meter.read("`diff`, the defaults", lambda: number(effect, meter.cli("diff", defaults, code=12)), n)

    others = numbers_from(n)
    row = "HTTP: register in a full table"
    meter.write(row, lambda: _register(meter, "shop", [next(others)]), 1, ATTEMPTS)
    meter.write("`apply`, 1,000 entries", lambda: count(r"^\+ circuit", meter.cli("apply", many)), size)
    meter.read("`apply`, the same again", lambda: number(r"(\d+) unchanged", meter.cli("apply", many)), size)

    def deploy() -> int:
        register = {"policy": {"max_attempts": 9}, "follow": True}
        body = {"client": _client("shop"), "circuits": [{"name": name(n), "register": register}]}
        meter.cluster.http.json("/v1/client/sync", body)
        return int(meter.cluster.http.json(path(n))["circuit"]["policy"]["max_attempts"] == 9)

    def configure() -> int:
        options = ["--adaptive", "--background-services", "crawler", "--class", "404=ignored"]
        return count("set explicitly", meter.cli("configure", *arguments(n), *options))

    meter.write("HTTP: a deployment changes a policy", deploy, 1)
    meter.write("`configure`, a background service and a class", configure, at_least(3))


def modes(meter: Meter, n: int) -> None:
    """Bulk commands. The last one changes all circuits."""
    changing = iter(["forced_open", "normal"] * ATTEMPTS)
    meter.write(
        "`mode --select`, one by name",
        lambda: _changed(meter.cli("mode", "--select", f"name=host-{SAMPLE:06}*", next(changing))),
        1,
        ATTEMPTS,
    )
    # The full table has given up some circuits.
    most = range(in_first_scope(n) - ATTEMPTS, in_first_scope(n) + 1)
    _bulk(meter, "`mode --select`, 1,000 by scope", ["mode", "--select=scope=s000", "metrics_only"], most)
    _bulk(meter, "`mode --select all`", ["mode", "--select=all", "forced_closed"], n)


def _paced(meter: Meter, numbers: range, size: int) -> Iterator[range]:
    """Yields parts. Lets the history follow, which gets a gap if the event log overtakes it."""
    for at in range(0, len(numbers), size):
        yield numbers[at : at + size]
        if (at + size) % PACE == 0:
            for _ in pauses("complete history", 0.5):
                with suppress(RowError):
                    if not meter.cluster.http.json(path(SAMPLE, "/history"))["gaps"]:
                        break


def _bulk(meter: Meter, row: str, command: Sequence[str], changes: int | range) -> None:
    meter.write(row, lambda: _changed(meter.cli(*command)), changes)


def _changed(output: str) -> int:
    return number(r"([\d,]+) changed", output)


def _client(service: str) -> dict[str, str]:
    return {"instance": service, "service": service}


def _register(meter: Meter, service: str, numbers: Sequence[int]) -> int:
    """Registers as a client does. Returns how many of the circuits exist then."""
    wanted = [
        {"name": name(i), "register": {"policy": POLICY, "metadata": {"team": team(i)}}} for i in numbers
    ]
    body = {"client": _client(service), "timeout_ms": 60_000, "circuits": wanted}
    return sum(view["admit"] == "all" for view in meter.cluster.http.json("/v1/client/sync", body)["views"])
