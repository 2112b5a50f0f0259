"""One run of a case with one program: what its callers do, and what they observe."""

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic

from conformance.expect import Json

from .cases import Case
from .program import Broken, Program, Refused
from .reports import judgement_of

# The value of each aspect, such as `got` or `state`.
Observation = dict[str, str]

# The seconds from the start of a round. Whatever else happens follows an event.
_IMPATIENT, _TIMEOUT, _LIMIT, _HANG, _NEVER = 1, 2, 3, 4, 12
# A timer is often late and hardly early, so each range begins just before its cause.
_EARLY = 0.03
_WAITS = {
    _HANG: "for the work",
    _LIMIT: "for the limit",
    _TIMEOUT: "for the timeout",
    _TIMEOUT / 4: "briefly",
}
# A client rejects calls for a while after the node has refused a permit.
_PAUSE = 1.2
# No event says that a client has nothing more to count.
_SETTLE = 0.15
# The seconds between two messages for work that makes progress.
_MESSAGE_INTERVAL = 0.1
# A probe and 8 overdue siblings leave some of the many callers waiting.
_CALLERS = {"group": 3, "many": 12}


def _amount(count: int) -> str:
    """Larger numbers depend on the order of parallel calls, so they are all the same."""
    return ("none", "1", "2", "many")[min(count, 3)]


@dataclass
class _Call:
    name: str
    start: float = field(default_factory=monotonic)
    ran: bool = False
    got: str = ""
    waited: str = "forever"


class Trial:
    def __init__(self, program: Program, case: Case, client: str, circuit: str) -> None:
        self.case, self.circuit = case, circuit
        self.disturbed = False
        self.program, self._client = program, client
        self._lacks = program.ways[case.way]
        self._calls: dict[str, _Call] = {}
        self._changed = asyncio.Event()
        self._counted: Counter[str] = Counter()
        self.observed: Observation = {}

    async def declare(self) -> None:
        await self.program.ask(
            "declare",
            client=self._client,
            circuit=self.circuit,
            way=self.case.way,
            adaptive=self.case.policy == "adaptive",
            max_attempts=1,
            timeout_ms=_TIMEOUT * 1000 if self.case.timeout == "yes" else None,
            fallback=self.case.fallback == "yes",
        )

    async def await_state(self) -> None:
        deadline = monotonic() + _NEVER
        while (state := await self._state()) != self.case.state:
            if monotonic() > deadline:
                raise Refused(f"the circuit stays {state}: {self.case}")
            await asyncio.sleep(0.1)

    async def run(self) -> None:
        began, caller = monotonic(), self.case.caller
        self.program.listeners[self.circuit] = self._on_event
        await self._round("", limited=caller == "limit", impatient=caller == "many")
        if self.case.state == "half_open" and self.case.client == "node":
            # A call gives up its wait for a permit if the node is late.
            self.disturbed = not any(call.ran for call in self._calls.values()) and caller != "group"
        if self.case.has_siblings:
            # The second round shows what the client has concluded from the first probe.
            await asyncio.sleep(_PAUSE)
            await self._round("next ", limited=caller == "many" and "limit" not in self._lacks)
        self.disturbed |= self.case.can_be_disturbed and self.program.late_at > began

    def finish(self, status: Json, facts: Observation) -> None:
        """Completes the observation. `status` is the node's, and empty for a standalone client."""
        for name in (self.circuit, *self._calls):
            self.program.listeners.pop(name, None)
        self.observed["counted"] = self._amounts(self._counted)
        self.observed["reported"] = self._amounts(status.get("totals", {}))
        self.observed |= judgement_of(status) | facts

    async def _round(self, prefix: str, limited: bool, impatient: bool = False) -> None:
        calls = self._call(_CALLERS.get(self.case.caller, 1), limited)
        start = calls[0].start
        if self.case.work == "progress":
            self._feed(calls, start + _HANG)

        async def end_by(seconds: float) -> bool:
            return await self._until(lambda: all(call.got for call in calls), start + seconds)

        await self._until(lambda: all(call.ran or call.got for call in calls), start + _IMPATIENT)
        if self.case.caller == "leaves-early":
            await end_by(monotonic() - start + _SETTLE)
            self._tell("cancel", calls)
            await end_by(_IMPATIENT)
        elif self.case.caller == "group" and any(call.got == "rejected" for call in calls):
            await end_by(_IMPATIENT)
        if not self.case.lasts:
            self._tell("release", calls)
        elif impatient and "cancel" not in self._lacks and not await end_by(_IMPATIENT):
            # In a busy process, some other call comes just before each cancellation.
            [other] = self._call(1, limited)
            await self._until(lambda: bool(other.ran or other.got), other.start + _SETTLE)
            self._tell("cancel", [*calls, other])
        if self.case.caller == "leaves-late" and not await end_by(_LIMIT):
            self._tell("cancel", calls)
        await end_by(_HANG)
        if self.case.lasts:
            # A cancellation can reach the work after the caller has its result.
            await asyncio.sleep(_SETTLE)
            self._tell("release", list(self._calls.values()))
        await end_by(_NEVER)

        await asyncio.sleep(_SETTLE)
        if self.case.client == "node" and any(call.ran for call in calls):
            with suppress(Refused):
                await self.program.ask("flush", client=self._client)
            await asyncio.sleep(_SETTLE)
        self.observed |= {
            f"{prefix}got": self._amounts(Counter(call.got or "nothing" for call in calls)),
            f"{prefix}ran": self._ran(calls),
            f"{prefix}state": await self._state(),
        }
        if self.case.is_timed:
            waits = Counter(call.waited for call in calls if call.waited)
            self.observed[f"{prefix}waited"] = self._amounts(waits)

    def _feed(self, calls: Sequence[_Call], deadline: float) -> None:
        """Sends messages to the calls until they have ended."""
        if monotonic() < deadline and (running := [call for call in calls if not call.got]):
            with suppress(Broken):  # The next command of the round raises that too.
                self._tell("feed", running)
                asyncio.get_running_loop().call_later(_MESSAGE_INTERVAL, self._feed, running, deadline)

    def _amounts(self, counts: Mapping[str, int]) -> str:
        names = sorted(name for name, count in counts.items() if count)
        if self.case.caller == "group":
            # A race decides how many members end by themselves before the group cancels them.
            return ", ".join(name for name in names if name not in ("cancelled", "ignored")) or "none"
        return ", ".join(f"{_amount(counts[name])} {name}" for name in names) or "none"

    def _ran(self, calls: Sequence[_Call]) -> str:
        if self.case.caller == "group" and self.case.has_siblings:
            return "all" if all(call.ran for call in calls) else "not all"
        return _amount(sum(call.ran for call in calls))

    def _call(self, callers: int, limited: bool) -> list[_Call]:
        calls = [_Call(f"{self.circuit}-{len(self._calls) + number}") for number in range(callers)]
        for call in calls:
            self._calls[call.name] = call
            self.program.listeners[call.name] = self._on_event
        self._tell(
            "call",
            calls,
            circuit=self.circuit,
            work="returns" if self.case.work == "hangs" else self.case.work,
            error=self.case.error,
            limit_ms=_LIMIT * 1000 if limited else None,
            nested=self.case.caller == "nested",
            group=self.case.caller == "group",
        )
        return calls

    def _tell(self, do: str, calls: Sequence[_Call], **fields: object) -> None:
        self.program.tell(do, calls=[call.name for call in calls], **fields)

    async def _state(self) -> str:
        return str((await self.program.ask("state", circuit=self.circuit))["state"])

    async def _until(self, condition: Callable[[], bool], deadline: float) -> bool:
        timer = asyncio.get_running_loop().call_later(deadline - monotonic(), self._changed.set)
        while not condition() and monotonic() < deadline - 0.001:
            self._changed.clear()
            await self._changed.wait()
        timer.cancel()
        return condition()

    def _on_event(self, event: Json) -> None:
        match event["event"]:
            case "counted":
                self._counted[event["outcome"]] += 1
            case "effect" if self.case.caller != "group" or event["name"] != "cancelled":
                self.observed[f"effect {event['name']}"] = "some"
            case "began":
                self._calls[event["call"]].ran = True
            case "ended":
                call = self._calls[event["call"]]
                took = monotonic() - call.start + _EARLY
                call.got = event["got"]
                call.waited = next((wait for seconds, wait in _WAITS.items() if took >= seconds), "")
        self._changed.set()
