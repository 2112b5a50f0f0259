"""What `timeout` means for the block of a returned context manager, such as a transaction."""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext

import pytest
from clocks import Clock

from brama import Circuit, Client, Policy
from support import totals

TIMEOUT = 600
SUCCESS, FAILURE, IGNORED = (1, 0, 0, 0), (0, 1, 0, 0), (0, 0, 1, 0)
Step = Callable[[], object]


class Transaction:
    def __init__(self, on_exit: Step) -> None:
        self._on_exit = on_exit

    async def __aenter__(self) -> None:
        pass

    async def __aexit__(self, *_: object) -> None:
        self._on_exit()
        await asyncio.sleep(0.001)


def transact(circuit: Circuit, block: Step, on_exit: Step, raises: type[BaseException] | None) -> None:
    async def main() -> None:
        with pytest.raises(raises) if raises else nullcontext():
            async with circuit.call(Transaction, on_exit):
                block()

    asyncio.run(main())


def taking(clock: Clock, share: float, error: type[BaseException] | None = None) -> Step:
    def step() -> None:
        clock.now += share * TIMEOUT
        if error:
            raise error

    return step


@pytest.mark.parametrize(
    ("block", "block_error", "end", "end_error", "counted"),
    [
        (0, None, 1.1, None, FAILURE),
        (5, None, 0.9, None, SUCCESS),
        (0, None, 1.1, asyncio.CancelledError, FAILURE),
        (0.6, None, 0.6, asyncio.CancelledError, IGNORED),
        (0, None, 0.9, asyncio.CancelledError, IGNORED),
        (1.1, asyncio.CancelledError, 0, None, IGNORED),
        (1.1, asyncio.CancelledError, 5, None, FAILURE),
        (0.9, asyncio.CancelledError, 0.9, None, IGNORED),
        (5, GeneratorExit, 0, None, IGNORED),
        (5, ValueError, 0.9, None, IGNORED),
        (0, ValueError, 1.1, None, FAILURE),
        (0, ValueError, 0, KeyError, IGNORED),
    ],
)
def test_only_an_exit_that_passes_the_timeout_is_one(
    brama_client: Client,
    block: float,
    block_error: type[BaseException] | None,
    end: float,
    end_error: type[BaseException] | None,
    counted: tuple[int, ...],
) -> None:
    clock = Clock(circuit := brama_client.circuit("db", Policy(classes={"timeout": 1}), timeout=TIMEOUT))
    steps = taking(clock, block, block_error), taking(clock, end, end_error)
    transact(circuit, *steps, raises=end_error or block_error)
    assert totals(circuit) == counted
    assert (circuit.state == "closed") == (counted != FAILURE)


def test_an_exit_counts_while_it_hangs(brama_client: Client) -> None:
    clock = Clock(circuit := brama_client.circuit("db", Policy(max_attempts=1), timeout=TIMEOUT))

    def hang() -> None:
        clock.now += TIMEOUT
        assert circuit.state == "open"

    transact(circuit, int, hang, raises=None)
    assert totals(circuit) == FAILURE


def test_a_user_can_leave_a_long_block_while_other_calls_succeed(brama_client: Client) -> None:
    clock = Clock(circuit := brama_client.circuit("db", timeout=TIMEOUT))

    def block() -> None:
        circuit.call(int)
        taking(clock, 5, asyncio.CancelledError)()

    transact(circuit, block, int, raises=asyncio.CancelledError)
    assert totals(circuit) == (1, 0, 1, 0)


def test_a_block_without_a_timeout_has_no_limit(brama_client: Client) -> None:
    clock = Clock(circuit := brama_client.circuit("db"))
    transact(circuit, taking(clock, 5, asyncio.CancelledError), taking(clock, 5), asyncio.CancelledError)
    assert totals(circuit) == IGNORED
