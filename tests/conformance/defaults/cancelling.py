"""A program that makes the calls of loads.py with asyncio, and prints what became of them."""

import asyncio
import json
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import closing, suppress

import brama
from conformance.expect import Json
from conformance.ports import HOST

from .loads import FOR_EVER, Call

_HEDGE_AFTER = 0.3


class Caller:
    """Calls the dependency through one circuit."""

    def __init__(self, circuit: brama.Circuit, port: int) -> None:
        self.counts: Counter[str] = Counter()
        self._circuit, self._port = circuit, port

    async def _chunks(self, call: Call) -> AsyncIterator[bytes]:
        self.counts["sent"] += 1
        self.counts["unfinished"] += 1
        self.counts["hanging"] += call.takes == FOR_EVER
        reader, writer = await asyncio.open_connection(HOST, self._port)
        with closing(writer):
            writer.write(f"GET /200/{call.chunks}/{call.takes} HTTP/1.1\r\n\r\n".encode())
            while chunk := await reader.read(1024):
                yield chunk
        self.counts["unfinished"] -= 1

    async def _whole(self, call: Call) -> bytes:
        return b"".join([chunk async for chunk in self._chunks(call)])

    async def _in_block(self, call: Call) -> AsyncIterator[bytes]:
        async with self._circuit.guard():
            async for chunk in self._chunks(call):
                yield chunk

    async def _get(self, call: Call) -> None:
        try:
            if call.chunks == 1:
                await self._circuit.call_async(self._whole, call)
            else:
                stream = self._in_block(call) if call.in_block else self._circuit.call(self._chunks, call)
                async for _ in stream:
                    pass
        except brama.Rejected:
            self.counts["rejected"] += 1

    async def _hedge(self, call: Call) -> None:
        tasks = {asyncio.create_task(self._get(call))}
        if not (await asyncio.wait(tasks, timeout=_HEDGE_AFTER))[0]:
            tasks.add(asyncio.create_task(self._get(call._replace(takes=call.hedge_takes))))
        for loser in (await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED))[1]:
            loser.cancel()

    async def make(self, call: Call, start: float) -> None:
        await asyncio.sleep(start + call.at - time.monotonic())
        work = self._hedge if call.hedge_takes else self._get
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(asyncio.gather(*map(work, [call] * call.copies)), call.leaves_after)


async def _play(callers: dict[str, Caller], loads: Json, start: float) -> None:
    await asyncio.gather(
        *(callers[name].make(Call(*call), start) for name, load in loads.items() for call in load["calls"])
    )


def main() -> None:
    job, client, callers = json.loads(input()), brama.Client(), {}
    for name, load in job["loads"].items():
        circuit = client.circuit(name, brama.Policy(adaptive=True) if load["adaptive"] else None)
        # The first use waits for the cluster, which would delay the other loads.
        assert circuit.state == "closed"
        callers[name] = Caller(circuit, job["port"])
    client.flush(30)
    print("ready", flush=True)
    asyncio.run(_play(callers, job["loads"], float(input())))
    client.close(30)
    print(json.dumps({name: caller.counts for name, caller in callers.items()}))


if __name__ == "__main__":
    main()
