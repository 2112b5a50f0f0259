"""Runs the steps of one scenario. ../README.md describes them."""

import json
import re
import signal
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from threading import Timer
from urllib.parse import quote
from uuid import uuid4

from . import hosts, loads, wire
from .cluster import Cluster
from .driver import Driver
from .expect import Json, until
from .ports import reserve
from .proxy import Mode, Proxy

# A busy machine must not make a client decide offline. Scenarios about that set their own times.
_SETTINGS = {"acquire_timeout_ms": 20_000, "unreachable_after_ms": 60_000}
_REASONS = Path(__file__).parent.parent / "reasons.json"
# Of 1,010 circuits, these take a connected client past the 1,000 that one stream can have.
_USED_ONLINE = 20
_OF_A_CIRCUIT = (
    "register",
    "calls",
    "fan_out",
    "fork",
    "begin",
    "status",
    "subscribe",
    "ready_in",
    "wait_ready",
)
_OUTCOMES = ("success", "failure", "ignored", "rejected")
_TOTALS = {"success": "successes", "failure": "failures", "ignored": "ignored", "cancelled": "ignored"}


class Run:
    """A method `do_OP` is a step. Other steps go to the driver as they are."""

    def __init__(self, owner: ExitStack, cluster: Cluster, command: Sequence[str], patience: float) -> None:
        self.drivers: dict[str, Driver] = {}
        self.position = "setup"
        self._owner, self._cluster, self._command, self._patience = owner, cluster, command, patience
        self._id = uuid4().hex
        self._proxies: dict[str, Proxy] = {}
        self._made = Counter(successes=0, failures=0, ignored=0, rejected=0)
        self._token_file = cluster.folder / f"{self._id}.token"
        self._tokens: list[str] = []
        self._max_attempts = 1000
        # Those of the current step.
        self._client, self._name = "a", {"identifier": self._id}

    def play(self, scenario: Json) -> None:
        if "policy" in scenario:
            self._set_up(scenario)
        for number, step in enumerate(scenario["steps"], 1):
            self.position = f"step {number} {json.dumps(step)[:200]}"
            self._step(**step)
        self.position = "the recorded requests"
        for proxy in self._proxies.values():
            wire.inspect(proxy.requests)

    def _set_up(self, scenario: Json) -> None:
        body = {"name": self._name, "policy": scenario["policy"], "if_exists": "keep"}
        self._step("node", path="/v1/circuits", body=body)
        if "crowd" in scenario:
            self._step("crowd", size=scenario["crowd"])
        # The end of this mode reaches a client only through its stream.
        self._step("node", path="mode", body={"mode": "forced_open", "reason": "setup"})
        clients = scenario.get("clients", ["a"])
        for client in clients:
            self._step("start", client, **scenario.get("settings", {}))
            self._step("register", client, policy={})
            self._step("try", client, until={"reason": "setup"})
        self._step("node", path="mode", body={"mode": "normal"})
        for client in clients:
            self._step("try", client, until={"admitted": True})
            self._step("flush", client)

    def _step(self, op: str, client: str = "a", scope: str = "", times: int = 1, **fields: object) -> None:
        patience = self._patience if "until" in fields else 0
        patience = min(patience, float(str(fields.pop("within_ms", "inf"))) / 1000)
        no_error = {} if fields.pop("may_fail", False) else {"error": None}
        expected = fields.pop("until", None) or fields.pop("expect", {})
        assert isinstance(expected, dict)
        calls = str(fields.pop("calls", "")) * int(str(fields.pop("calls_repeat", 1)))
        before = fields.pop("before", {})
        assert isinstance(before, dict)
        action = getattr(self, f"do_{op}", partial(self._ask, op))

        def answer() -> Json:
            if before:
                self._step(**before)
            self._client = client
            self._name = {"identifier": self._id} | ({"scope": scope} if scope else {})
            if calls:
                self.do_calls(calls)
            began = time.monotonic()
            return (action(**fields) or {}) | {"elapsed_ms": 1000 * (time.monotonic() - began)}

        for _ in range(times):
            until(answer, no_error | expected, patience)

    def _ask(self, op: str, **fields: object) -> Json:
        if op in _OF_A_CIRCUIT:
            fields.setdefault("name", self._name)
        answer = self.drivers[self._client].ask(op, **fields)
        if op in ("calls", "fork") and "admitted" in answer:
            made = str(fields["outcomes"])[: answer["admitted"]]
            self._made.update(
                successes=made.count("s"), failures=made.count("f"), rejected=answer["rejected"]
            )
        elif op == "begin" and not answer.get("admitted"):
            self._made["rejected"] += 1
        elif op == "end" and fields["outcome"] == "response":
            status = int(str(fields["status"]))
            self._made["failures" if status == 429 or status >= 500 else "successes"] += 1
        elif op == "end":
            self._made[_TOTALS[str(fields["outcome"])]] += 1
        return answer

    # Clients

    def do_start(
        self,
        proxy: Mode = "pass",
        environment: str = "",
        variables: Json | None = None,
        limit: Json | None = None,
        first: str = "",
        only_cut_off: bool = False,
        **settings: object,
    ) -> Json:
        if earlier := self.drivers.get(self._client):
            earlier.stop()
        # A client has several endpoints, even if they lead to one node.
        targets = self._cluster.ports if len(self._cluster.ports) > 1 else self._cluster.ports * 3
        if only_cut_off:
            targets = [port if port in self._cluster.isolated else reserve(self._owner) for port in targets]
        link = Proxy(self._owner, targets, one_port=environment == "one_name")
        self._proxies[self._client] = link
        link.limit = None if limit is None else dict(limit)
        if first:
            link.begin_with(targets.index(self._cluster.isolated[0]) if first == "cut_off" else 0)
        link.set("freeze" if first == "silent" else proxy)
        command, usual = self._command, self._variables(environment, link)
        if environment == "one_name":
            addresses = [host for host, _ in link.addresses]
            command = hosts.resolving(addresses, self._cluster.folder / f"{self._id}.hosts", command)
        self.drivers[self._client] = Driver(self._owner, command, usual | (variables or {}))
        return self._ask("create", **_SETTINGS | settings)

    def _variables(self, environment: str, link: Proxy) -> dict[str, str]:
        if environment == "empty":
            return {}
        if environment == "no_ca":
            return {"BRAMA_ENDPOINTS": link.endpoints}
        variables = self._cluster.environment | {"BRAMA_ENDPOINTS": link.endpoints}
        if "BRAMA_CA" in variables:
            self.do_rotate_token()
            variables["BRAMA_TOKEN_FILE"] = str(self._token_file)
        if environment == "token":
            del variables["BRAMA_TOKEN_FILE"]
            variables["BRAMA_TOKEN"] = self._token_file.read_text().strip()
        elif environment == "foreign_ca":
            variables["BRAMA_CA"] = Cluster(self._owner, nodes=1, secure=True).environment["BRAMA_CA"]
        elif environment == "one_name":
            variables["BRAMA_ENDPOINTS"] = f"{hosts.NAME}:{link.addresses[0][1]}"
        return variables

    def do_calls(
        self, outcomes: str, repeat: int = 1, error: str = "boom", error_repeat: int = 1, **fields: object
    ) -> Json:
        return self._ask("calls", outcomes=outcomes * repeat, error=error * error_repeat, **fields)

    def do_try(self, outcome: str = "ignored", takes_ms: int = 0, items: int = 0, **fields: object) -> Json:
        answer = self._ask("begin", call="try")
        if answer.get("admitted"):
            for _ in range(items):
                self._ask("item", call="try")
            self.do_sleep(takes_ms)
            answer |= self._ask("end", call="try", outcome=outcome, **fields)
        return answer

    def do_play(self, load: str) -> Json:
        """Makes overlapping calls. Returns how many were rejected."""
        calls, began, running = loads.generate(load), time.monotonic(), set[int]()
        steps = [(at, index) for index, call in enumerate(calls) for at in (call.at, call.at + call.takes)]
        for at, index in sorted(steps):
            time.sleep(max(began + at - time.monotonic(), 0))
            if index in running:
                self._ask("end", call=str(index), **calls[index].end)
            elif at == calls[index].at and self._ask("begin", call=str(index)).get("admitted"):
                running.add(index)
        return {"rejected": len(calls) - len(running)}

    def do_fail(self, classes: list[str]) -> Json:
        answers = [self.do_try("failure", 0, 0, reason="boom", **{"class": name}) for name in classes]
        return {"admitted": sum(answer["admitted"] for answer in answers)}

    def do_respond(self, statuses: list[int]) -> None:
        for status in statuses:
            assert self.do_try("response", status=status)["admitted"], f"the call for {status} is rejected"

    def do_reasons(self) -> None:
        for number, vector in enumerate(json.loads(_REASONS.read_bytes()), 1):
            self.do_try("failure", reason=vector["text"])
            self._ask("flush")
            until(self.do_circuit, {"totals": {"failures": number}, "last_reason": vector["reason"]}, 0)

    def do_hooks(self) -> Json:
        seen = self._ask("hooks")
        made = {name: self._made[_TOTALS.get(name, name)] for name in _OUTCOMES}
        return seen | {"miscounted": [name for name in _OUTCOMES if seen[name] != made[name]]}

    def do_events(self) -> Json:
        events = self._ask("events")["events"]
        return {"events": [event for event in events if event in ("circuit_opened", "circuit_closed")]}

    def do_use_circuits(self, count: int) -> None:
        names = [{"identifier": self._id, "scope": str(number)} for number in range(1, count + 1)]
        # One request is much faster than a registration by the client for each.
        for first in range(0, count, 500):
            circuits = [{"name": name, "register": {}} for name in names[first : first + 500]]
            self.do_node("/v1/client/sync", body={"circuits": circuits})

        def call(name: Json) -> None:
            assert self._ask("calls", name=name, outcomes="s").get("admitted"), f"{name} is not admitted"

        # Without a node, a first call does not wait for its view. The rounds keep each batch small:
        # a busy node needs longer for a large one than the client waits.
        offline, online = names[:-_USED_ONLINE], names[-_USED_ONLINE:]
        for first in range(0, len(offline), 100):
            self.do_proxy("down")
            for name in offline[first : first + 100]:
                call(name)
            self.do_proxy("pass")
            until(partial(self._ask, "flush"), {"error": None}, 0)
        for name in online:
            self._ask("register", name=name, policy={})
            call(name)

    def do_log(self, about: str = "") -> Json:
        lines = [line for line in self.drivers[self._client].log().splitlines() if re.search(about, line)]
        return {"text": "\n".join(lines), "lines": len(lines)}

    def do_deploy(self, policy: Json, service: str = "shop", follow_deployment: bool | None = True) -> None:
        if self._client not in self.drivers:
            self.do_start(variables={"BRAMA_SERVICE": service})
        choice = {} if follow_deployment is None else {"follow_deployment": follow_deployment}
        until(partial(self._ask, "register", policy=policy, **choice), {"error": None}, 0)
        self.do_calls("s")
        until(partial(self._ask, "flush"), {"error": None}, 0)

    def do_await_stream(self) -> None:
        client = self._client
        self._step("add_circuit", scope="marker")
        self._step("node", scope="marker", path="mode", body={"mode": "forced_open", "reason": "marker"})
        self._step("try", client, "marker", until={"reason": "marker"})
        self._step("node", scope="marker", path="mode", body={"mode": "normal"})
        self._step("try", client, "marker", until={"admitted": True})

    def do_signal(self, name: str) -> None:
        self.drivers[self._client].process.send_signal(signal.Signals[name])

    def do_sleep(self, ms: int) -> None:
        time.sleep(ms / 1000)

    # Proxies

    def do_proxy(self, mode: Mode, delay_ms: int = 0) -> None:
        self._proxies[self._client].set(mode, delay_ms)

    def do_limit(self, **fields: object) -> None:
        limit = self._proxies[self._client].limit
        assert limit is not None, "the client was started without a limit"
        limit.update(fields)
        # The view gets another `hold_after`, and keeps its generation.
        self._max_attempts += 1
        self.do_node("policy", "PATCH", {"policy": {"max_attempts": self._max_attempts}})

    def do_refuse(self, status: int, **problem: object) -> None:
        self._proxies[self._client].refusals.append({"status": status, **problem})

    def do_wire(self) -> Json:
        proxy = self._proxies[self._client]
        return wire.inspect(proxy.requests) | {"refusals": len(proxy.refusals), "streams": proxy.streams}

    # Nodes

    def do_node(self, path: str = "", method: str = "POST", body: Json | None = None) -> Json:
        if not path.startswith("/"):
            path = f"/v1/circuits/{self._id}/{path}".rstrip("/")
            path += f"?scope={quote(self._name['scope'], safe='')}" if "scope" in self._name else ""
        return self._cluster.request(method, path, None if method in ("GET", "DELETE") else body or {})

    def do_add_circuit(self) -> Json:
        return self.do_node("/v1/circuits", body={"name": self._name})

    def do_raise_generation(self, after_ms: int) -> None:
        proxy = self._proxies[self._client]

        def open_and_close() -> None:
            proxy.set("hold")
            for command in ("open", "close"):
                self.do_node(f"/v1/circuits/{self._id}/{command}")
            proxy.set("pass")

        self._run_after(after_ms, open_and_close)

    def do_later(self, after_ms: int, path: str, body: Json | None = None) -> None:
        self._run_after(after_ms, partial(self.do_node, f"/v1/circuits/{self._id}/{path}", body=body))

    def _run_after(self, ms: int, action: Callable[[], object]) -> None:
        timer = Timer(ms / 1000, action)
        self._owner.callback(timer.cancel)
        timer.start()

    def do_circuit(self) -> Json:
        answer = self.do_node(method="GET")
        circuit = dict(answer.get("circuit", answer))
        return circuit | {"last_reason": circuit.get("last_reason") or ""}

    def do_totals(self) -> None:
        for driver in self.drivers.values():
            until(partial(driver.ask, "flush"), {"error": None}, 0)
        until(self.do_circuit, {"totals": dict(self._made)}, 0)

    def do_crowd(self, size: int) -> None:
        for port in self._cluster.ports * size:
            body = {"client": {"instance": uuid4().hex}, "circuits": [{"name": self._name}]}
            stream = self._cluster.send(port, "POST", "/v1/client/watch", body | {"heartbeat_ms": 10_000})
            response = self._owner.enter_context(closing(stream)).getresponse()
            assert response.status == 200, response.read()

    def do_kill_leader(self) -> None:
        self._cluster.kill_leader()

    def do_cut_off(self) -> None:
        self._cluster.cut_off()

    def do_reconnect(self) -> None:
        self._cluster.reconnect()

    def do_replace_cluster(self) -> None:
        self._cluster = Cluster(self._owner, nodes=1)
        for proxy in self._proxies.values():
            proxy.set("down")
            proxy.targets = self._cluster.ports * len(proxy.targets)
            proxy.set("pass")

    def do_rotate_token(self) -> None:
        name = f"t{uuid4().hex}"
        secret = self.do_node("/v1/tokens", body={"name": name, "role": "report"})["secret"]
        draft = self._token_file.with_suffix(".new")
        draft.write_text(f"{secret}\n")
        draft.replace(self._token_file)
        for old in self._tokens:
            assert "error" not in self.do_node(f"/v1/tokens/{old}", "DELETE")
        self._tokens = [name]
