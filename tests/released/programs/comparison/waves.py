"""Runs hundreds of cases side by side with both programs."""

import asyncio
import random
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from itertools import count
from time import monotonic

from conformance.cluster import Cluster
from conformance.expect import Json
from conformance.proxy import Proxy

from .cases import VALUES, Case
from .program import Broken, Program, Refused
from .reports import facts_by_circuit
from .trial import Trial

_WAVE = 1600
# More repetitions would only add to the load that disturbs a wave. Probes need them most.
_REPEATED = 200
_BATCH = 60
_ATTEMPTS = 5
_EXPIRIES_MS = {"open": 3_600_000, "half_open": 1}
# The seconds between the starts of two trials. It is three times as long after a program was late.
_SPACING = {"standalone": 0.005, "node": 0.025}
_clients = (f"c{number}" for number in count())


class _Batch:
    """The trials that share a client."""

    def __init__(self, program: Program, node: Cluster, cases: Sequence[Case]) -> None:
        self._program, self._node, self._client = program, node, next(_clients)
        self._has_node = cases[0].client == "node"
        self._owner = ExitStack()
        # The proxy records the facts. Its threads would delay the clocks of timed cases.
        has_proxy = self._has_node and not cases[0].is_timed
        self._proxy = Proxy(self._owner, node.ports) if has_proxy else None
        self.trials = [
            Trial(program, case, self._client, f"{self._client}-{case.state}-{number}")
            for number, case in enumerate(cases)
        ]

    async def prepare(self) -> None:
        endpoint = self._proxy.endpoints if self._proxy else self._node.environment["BRAMA_ENDPOINTS"]
        await self._program.ask("connect", client=self._client, endpoint=endpoint if self._has_node else None)
        for trial in self.trials:
            await trial.declare()
            if not self._has_node and (expiry := _EXPIRIES_MS.get(trial.case.state)):
                await self._program.ask("open", circuit=trial.circuit, expiry_ms=expiry)
        if self._has_node:
            for state, expiry in _EXPIRIES_MS.items():
                await self._change(f"{state}-*", {"open": {"expiry": {"ms": expiry}}})
        for trial in self.trials:
            await trial.await_state()

    async def close(self) -> None:
        # The totals show it if outcomes are lost.
        with self._owner, suppress(Refused):
            await self._program.ask("close", client=self._client)
        facts = facts_by_circuit(self._proxy.requests if self._proxy else [])
        statuses = {}
        if self._has_node:
            path = f"/v1/circuits?page_size={_BATCH}&selector.identifier={self._client}-*"
            circuits = (await self._request("GET", path))["circuits"]
            statuses = {circuit["name"]["identifier"]: circuit for circuit in circuits}
            await self._change("*", {"unregister": {"force": True}})
        for trial in self.trials:
            trial.finish(statuses.get(trial.circuit, {}), facts.get(trial.circuit, {}))

    async def _change(self, pattern: str, command: Json) -> None:
        selector = {"identifier": f"{self._client}-{pattern}"}
        await self._request("POST", "/v1/bulk", {"selector": selector, **command})

    async def _request(self, method: str, path: str, body: Json | None = None) -> Json:
        answer = await asyncio.to_thread(self._node.request, method, path, body)
        if "error" in answer:
            raise Broken(f"the node answers {answer}")
        return answer


async def _prepared(program: Program, node: Cluster, cases: Sequence[Case]) -> _Batch:
    for _ in range(_ATTEMPTS):
        batch = _Batch(program, node, cases)
        try:
            await batch.prepare()
            return batch
        except Refused as refusal:
            problem = str(refusal)
            await batch.close()
    raise Broken(problem)


async def _run_wave(node: Cluster, runs: Sequence[tuple[Program, Case]]) -> list[Trial]:
    """All circuits are ready before the first call, because a busy node gives permits too late."""
    parts = []
    for program in {program for program, _ in runs}:
        for client in VALUES["client"]:
            cases = [case for owner, case in runs if owner is program and case.client == client]
            parts += [(program, cases[start : start + _BATCH]) for start in range(0, len(cases), _BATCH)]
    batches = await asyncio.gather(*(_prepared(program, node, cases) for program, cases in parts))
    trials = [trial for batch in batches for trial in batch.trials]
    # Neither program is always the first, which could decide a race.
    random.shuffle(trials)
    turn = asyncio.Lock()

    async def start(trial: Trial) -> None:
        if trial.case.is_timed:
            async with turn:
                was_late = monotonic() < trial.program.late_at + 2
                await asyncio.sleep(_SPACING[trial.case.client] * (3 if was_late else 1))
        await trial.run()

    await asyncio.gather(*map(start, trials))
    for batch in batches:
        await batch.close()
    return trials


async def run_cases(node: Cluster, programs: Sequence[Program], cases: Sequence[Case]) -> list[Trial]:
    """One finished trial for each case and program. A disturbed one is repeated once."""
    waves = []
    # Cases without clocks begin all at once, which would disturb the others.
    for is_timed in (True, False):
        runs = [(program, case) for case in cases if case.is_timed == is_timed for program in programs]
        waves += [runs[start : start + _WAVE] for start in range(0, len(runs), _WAVE)]
    trials = []
    for wave in waves:
        first = await _run_wave(node, wave)
        disturbed = [trial for trial in first if trial.disturbed]
        repeated = sorted(disturbed, key=lambda trial: trial.case.state != "half_open")[:_REPEATED]
        trials += [trial for trial in first if trial not in repeated]
        trials += await _run_wave(node, [(trial.program, trial.case) for trial in repeated])
    return trials
