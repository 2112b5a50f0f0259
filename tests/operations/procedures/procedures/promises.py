"""Changes the cluster between the procedures, and checks what it must hold after each."""

import random
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial

from conformance.expect import Json, until

from .receiver import Receiver
from .service import DEPENDENCY, Service
from .site import PATIENCE, Site

WEBHOOK = "pager"
_CIRCUITS = [f"circuit-{number}" for number in range(5)]


@dataclass(frozen=True)
class _State:
    """What the operator has done up to a revision."""

    revision: int
    open_circuits: frozenset[str]
    tokens: frozenset[str]


class Promises:
    """Adds circuits, a webhook and a service to a new cluster."""

    def __init__(self, owner: ExitStack, site: Site, choices: random.Random) -> None:
        self._site, self._choices = site, choices
        self._receiver = Receiver(owner)
        self._tokens_made = 0
        for circuit in _CIRCUITS:
            site.insist("register", circuit, "--expiry", "never", "--if-exists", "keep")
        token = site.folder / "service.token"
        site.run("token", "create", "service", "--role", "report", "--out", token)
        site.run("webhook", "add", WEBHOOK, self._receiver.url)
        self._service = Service(owner, site.all_endpoints, site.ca, token)
        self._cluster = self._cluster_id()
        # By the id of the cluster. A backup has the last state up to its revision.
        self._states = {self._cluster: [_State(0, frozenset(), frozenset({"first", "service"}))]}

    def change(self) -> None:
        """Begins and ends incidents, and creates or revokes a token."""
        states = self._states[self._cluster]
        self._service.is_dependency_down = self._choices.random() < 0.5
        for circuit in self._choices.sample(_CIRCUITS, 2):
            verb = "close" if circuit in states[-1].open_circuits else "open"
            revision = self._site.insist(verb, circuit)[0]["header"]["revision"]
            states.append(
                replace(states[-1], revision=revision, open_circuits=states[-1].open_circuits ^ {circuit})
            )
        if revocable := sorted(states[-1].tokens - {"first", "service"}):
            token, command = revocable[0], ["revoke"]
        else:
            self._tokens_made += 1
            token, command = f"token-{self._tokens_made}", ["create", "--role", "admin"]
        revision = self._site.insist("token", *command, token)[0]["header"]["revision"]
        states.append(replace(states[-1], revision=revision, tokens=states[-1].tokens ^ {token}))

    def began_again(self, verb: str, summary: Json) -> None:
        """Checks that a restore or a recovery is not hidden. Its command has printed `summary`."""
        states = self._states[summary["cluster_id"]]
        kept = [state for state in states if state.revision <= summary["revision"]]
        assert verb != "recovered" or kept == states, f"changes after {summary['revision']} are lost"
        self._cluster = self._cluster_id()
        assert self._cluster not in self._states, "the cluster id is not new"
        self._states[self._cluster] = [replace(kept[-1], revision=0)]

        def is_in_audit() -> bool:
            events = self._site.insist("audit", "--cluster-only")
            newer = (event for event in events if event.get("revision", 0) > summary["revision"])
            return any((event.get("reason") or "").startswith(verb) for event in newer)

        until(is_in_audit, patience=PATIENCE)
        until(lambda: bool(self._site.insist("history", _CIRCUITS[0])[0]["gaps"]), patience=PATIENCE)

    def check(self) -> None:
        """Each node serves the expected state, and clients and receiver agree with it."""
        site, expected = self._site, self._states[self._cluster][-1]
        for node in site.nodes:
            circuits = site.insist("list", "--prefix", "circuit-", on=node)
            found = {circuit["name"]["identifier"] for circuit in circuits if circuit["state"] == "open"}
            assert len(circuits) == len(_CIRCUITS), circuits
            assert found == expected.open_circuits, (
                f"node {node.id} has the open circuits {found}: {expected}"
            )
        tokens = {token["name"] for token in site.insist("token", "list")[0]["tokens"]}
        assert tokens == expected.tokens, f"the cluster has the tokens {tokens}: {expected}"
        members = [[node.id, True] for node in sorted(site.nodes, key=lambda node: node.id)]
        until(self._members, members, PATIENCE)

        for circuit in _CIRCUITS:
            state = "open" if circuit in expected.open_circuits else "closed"
            until(partial(self._service.states, circuit), {state}, PATIENCE)
        outcome = "failures" if self._service.is_dependency_down else "successes"
        until(self._totals, {outcome: {"$min": self._totals()[outcome] + 1}}, PATIENCE)
        with_incident = expected.open_circuits | ({DEPENDENCY} if self._service.is_dependency_down else set())
        until(lambda: set(self._incidents()), with_incident, PATIENCE)
        until(lambda: self._receiver.incidents().items() ^ self._incidents().items(), set(), PATIENCE)

    def _cluster_id(self) -> str:
        return str(self._site.insist("status", _CIRCUITS[0])[0]["header"]["cluster_id"])

    def _members(self) -> list[list[int]]:
        members = self._site.insist("cluster", "status", on=self._site.nodes[0])[0]["members"]
        return sorted([member["node_id"], member["voter"]] for member in members)

    def _totals(self) -> Json:
        return dict(self._site.insist("status", DEPENDENCY)[0]["circuit"]["totals"])

    def _incidents(self) -> dict[str, int]:
        rows = (row for row in self._site.insist("incidents") if "incident" in row)
        return {
            row["name"]["identifier"]: row["incident"]["id"]
            for row in rows
            if not row["incident"].get("ended_at")
        }
