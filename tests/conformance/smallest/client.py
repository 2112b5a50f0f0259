"""The smallest correct client of docs/internals/protocol.md, without any optional feature.

It shows that the first section of that page is enough. Programs use clients/python.
"""

import json
import logging
import os
import random
import socket
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from typing import Any

Json = dict[str, Any]
_NOT_APPLIED = ("NO_LEADER", "NO_ROOM", "OVERLOADED", "STOPPING")


@dataclass
class Circuit:
    name: Json
    policy: Json = field(default_factory=dict)
    view: Json = field(default_factory=dict)
    seen: int = 0
    # Whether a call or the program has needed the circuit since its last view.
    used: bool = True
    ask_at: float = 0


@dataclass
class Call:
    circuit: Circuit
    generation: int | None
    cluster: str
    permit: str = ""


def add(summary: Counter[str], kind: str) -> None:
    summary[kind] += 1
    if kind == "successes":
        summary["trailing_failures"] = 0
        summary["leading_successes"] += not summary["failures"]
    elif kind == "failures":
        summary["trailing_failures"] += 1
        summary["longest_failures"] = max(summary["longest_failures"], summary["trailing_failures"])
        summary["leading_failures"] += not summary["successes"]


class Client:
    def __init__(self, endpoints: list[str], service: str, patience: float, offline_after: float) -> None:
        self.circuits: dict[str, Circuit] = {}
        self._endpoints, self._patience, self._offline_after = endpoints, patience, offline_after
        self._who: Json = {"instance": os.urandom(16).hex(), "service": service}
        self._who |= {"host": socket.gethostname(), "pid": os.getpid(), "version": "smallest/1"}
        self._cluster, self._max_share, self._interval = "", 1.0, 1.0
        self._heard_at = time.monotonic()
        # Each item with the call that has begun it, and the time of that.
        self._items: list[tuple[Json, Call, float]] = []
        self._wanted = self._done = 0
        self._changed = threading.Condition()
        threading.Thread(target=self._run, daemon=True).start()

    def circuit(self, name: Json) -> Circuit:
        with self._changed:
            return self.circuits.setdefault(json.dumps(name, sort_keys=True), Circuit(name))

    def begin(self, circuit: Circuit) -> Call | None:
        """Returns None for a rejected call."""
        circuit.used = True
        if not circuit.view and self._is_online():
            self.flush(self._patience)
        view = circuit.view
        admit = view.get("admit", "missing") if self._is_online() else "missing"
        call = Call(circuit, None if admit == "missing" else view["generation"], self._cluster)
        if admit in ("all", "missing") or (admit == "ask" and self._acquire(call)):
            return call
        self.end(Call(circuit, call.generation, call.cluster), "rejected")
        return None

    def end(self, call: Call, kind: str, reason: str | Exception = "") -> None:
        """`kind` is a count of the summary. The fleet can read `reason`, or an error's type."""
        report = call.circuit.view.get("report", {})
        share = min(report.get("share", 1), self._max_share)
        share *= max(report.get("failure_factor", 1), 1) if kind == "failures" else 1
        picked = kind in ("successes", "failures") and (bool(call.permit) or random.random() < share)
        with self._changed:
            item = next((item for item, first, _ in self._items if first == call), None)
            if item is None:
                item = {"name": call.circuit.name, "summary": Counter(), "consecutive": Counter()}
                item |= {"generation": call.generation, "permit_id": call.permit or None}
                self._items.append((item, call, time.monotonic()))
            add(item["summary"], kind)
            if picked:
                add(item["consecutive"], kind)
            if isinstance(reason, Exception) and os.environ.get("BRAMA_REASONS") != "text":
                item["reason"] = type(reason).__name__
            elif text := str(reason):
                item["reason"] = text.splitlines()[0][:256]
            if (
                call.permit
                or (picked and "share" in report)
                or (kind == "failures" and report.get("failures"))
            ):
                self.flush(0)

    def flush(self, timeout: float) -> bool:
        with self._changed:
            wanted = self._wanted = self._wanted + 1
            self._changed.notify_all()
            return self._changed.wait_for(lambda: self._done >= wanted, timeout)

    def request(self, path: str, body: Json | None, timeout: float = 2) -> tuple[int, Json]:
        """Makes one attempt. The status is 0 without a connection, and 504 without an answer."""
        endpoint, status = self._endpoints[0], 0
        answer: Json = {}
        connection = HTTPConnection(endpoint, timeout=timeout)
        try:
            connection.connect()
            status = 504
            text = json.dumps(body) if body else None
            connection.request("POST" if body else "GET", path, text, {"Content-Type": "application/json"})
            response = connection.getresponse()
            text, status = response.read().decode(), response.status
            answer = json.loads(text) if text.startswith("{") else {}
        except OSError, HTTPException:
            pass
        finally:
            connection.close()
        if status != 200 or answer.get("has_quorum") is False:
            self._endpoints = [*(other for other in self._endpoints if other != endpoint), endpoint]
        return status, answer

    def _is_online(self) -> bool:
        return time.monotonic() < self._heard_at + self._offline_after

    def _sync(self, parts: Json, timeout: float = 2) -> tuple[int, Json]:
        wanted = [
            {"name": each.name, "seen": each.seen, "register": {"policy": each.policy} if each.used else None}
            for each in list(self.circuits.values())
        ]
        body = {"client": self._who, "cluster_id": self._cluster, "timeout_ms": int(950 * timeout)}
        status, answer = self.request("/v1/client/sync", body | {"circuits": wanted} | parts, timeout)
        if status == 200 and len(answer.get("results", ())) != len(parts.get("items", ())):
            return 504, {}
        if status == 200 and answer.get("has_quorum"):
            self._apply(answer)
        return status, answer

    def _apply(self, answer: Json) -> None:
        with self._changed:
            if self._cluster != answer["header"]["cluster_id"]:
                for circuit in self.circuits.values():
                    circuit.view, circuit.seen = {}, 0
            self._cluster, self._heard_at = answer["header"]["cluster_id"], time.monotonic()
            self._max_share = answer["pace"]["max_share"]
            self._interval = max(answer["pace"]["report_ms"] / 1000, 1)
            for view in answer["views"]:
                circuit = self.circuit({part: text for part, text in view["name"].items() if text})
                if view["revision"] >= circuit.view.get("revision", 0):
                    if view["generation"] != circuit.view.get("generation"):
                        circuit.ask_at = 0
                    circuit.view, circuit.used = view, circuit.used and view["admit"] == "missing"
                    circuit.seen = circuit.seen if view["admit"] == "missing" else view["revision"]
        if answer.get("warning"):
            logging.warning(answer["warning"])

    def _acquire(self, call: Call) -> bool:
        circuit, permit_id = call.circuit, os.urandom(16).hex()
        if time.monotonic() < circuit.ask_at:
            return False
        _, response = self._sync(
            {"acquire": [{"name": circuit.name, "permit_id": permit_id}]}, self._patience
        )
        permit = (response.get("permits") or [{}])[0]
        answer = permit.get("answer")
        if not answer:
            self.end(Call(circuit, None, self._cluster, permit_id), "ignored")
        elif answer["admitted"]:
            call.generation, call.permit = answer["generation"], answer.get("permit_id", "")
            return True
        circuit.ask_at = time.monotonic() + permit.get("pause_ms", 100) / 1000
        return False

    def _run(self) -> None:
        session: Json = {"id": os.urandom(16).hex(), "sequence": 1}
        while True:
            with self._changed:
                self._changed.wait_for(
                    lambda: self._wanted > self._done, self._interval * random.uniform(0.75, 1)
                )
                batch, self._items, wanted = self._items, [], self._wanted
            if not self._deliver(batch, session):
                logging.warning("the cluster has refused %d items", len(batch))
                session.update(id=os.urandom(16).hex(), sequence=1)
            with self._changed:
                self._done = wanted
                self._changed.notify_all()
            time.sleep(0.015)

    def _deliver(self, batch: list[tuple[Json, Call, float]], session: Json) -> bool:
        """Sends a batch until it is answered. Returns False if it is given up."""
        give_up_at = None
        while give_up_at is None or time.monotonic() < give_up_at:
            for item, call, began in batch:
                window = call.circuit.view.get("offline", {}).get("window_ms", 10_000) / 1000
                is_old = time.monotonic() - began > max(window, 2 * self._interval)
                if not call.permit and (is_old or call.cluster not in ("", self._cluster)):
                    item["generation"] = 0
            status, answer = self._sync({"session": session, "items": [item for item, _, _ in batch]})
            if status == 200 and (batch or answer.get("has_quorum")):
                session["sequence"] += bool(batch)
                return True
            if answer.get("reason") == "SESSION_EXPIRED" and give_up_at is None:
                session.update(id=os.urandom(16).hex(), sequence=1)
            elif status >= 500 and answer.get("reason") not in _NOT_APPLIED:
                give_up_at = give_up_at or time.monotonic() + 8 * 60
            elif 300 <= status < 500 and status not in (401, 408, 429):
                return False
            time.sleep(0.1)
        return False
