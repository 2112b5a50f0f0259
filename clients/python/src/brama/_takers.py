"""Reads from the bytecode of a caller whether it awaits the result of its guarded call."""

import dis
import sys
from functools import lru_cache
from itertools import accumulate
from types import CodeType
from typing import NamedTuple

_AWAITS = {"GET_AWAITABLE": "await", "BEFORE_ASYNC_WITH": "await", "RETURN_VALUE": "return"}
# The functions of asyncio that await their first argument, and the name of that.
_AWAITED_ARGUMENTS = {"wait_for": "fut", "shield": "arg", "ensure_future": "coro_or_future"}
_PREFIXES = ("EXTENDED_ARG", "KW_NAMES", "NOP", "PRECALL")
# Those without `*` and `**`.
_CALLS = ("CALL", "CALL_KW", "CALL_FUNCTION", "CALL_FUNCTION_KW", "CALL_METHOD")


class _Taker(NamedTuple):
    # `await`, `return`, or the names with which the call of a function begins.
    names: list[str]
    # The position or the keyword of the result among the arguments of that function.
    argument: int | str = ""


def goes_to_await() -> bool:
    """Whether the result goes straight to `await`, `async with` or asyncio, unseen by callers."""
    frame = sys._getframe(1)
    while frame.f_back and frame.f_globals.get("__package__") == __package__:
        frame = frame.f_back
    while (taker := _taker(frame.f_code, frame.f_lasti)).names[0] == "return" and frame.f_back:
        frame = frame.f_back
    names, argument = taker
    imported = getattr(frame.f_globals.get(names[0]), "__module__", "") == "asyncio.tasks"
    name = names[1] if names[0] == "asyncio" else names[0] if imported else ""
    if name in _AWAITED_ARGUMENTS:
        return argument in (0, _AWAITED_ARGUMENTS[name])
    return names[0] == "await" or (name == "gather" and isinstance(argument, int))


@lru_cache(maxsize=1024)
def _taker(code: CodeType, offset: int) -> _Taker:
    """What takes the result of the call at `offset`."""
    steps = list(dis.get_instructions(code))
    # The height of the stack after each step.
    heights = accumulate(dis.stack_effect(step.opcode, step.arg, jump=False) for step in steps)
    path = [pair for pair in zip(steps, heights, strict=True) if pair[0].opname not in _PREFIXES]
    at = sum(step.offset <= offset for step, _ in path) - 1
    end = next((index for index in range(at + 1, len(path)) if path[index][1] <= path[at][1]), at)
    taker, height = path[end]
    if taker.opname not in _CALLS or height >= path[at][1]:
        return _Taker([_AWAITS.get(step.opname, "") for step, _ in path[at + 1 : at + 2]] or [""])
    start = max((index + 1 for index in range(at) if path[index][1] < height), default=0)
    if any(step.opname.startswith("CALL") and after == height for step, after in path[start:at]):
        return _Taker([""])  # It is a method of what the named function returns.
    previous, top = path[end - 1]
    keywords = _keywords(code, [step for step in steps if previous.offset <= step.offset <= taker.offset])
    arguments: list[int | str] = [*range(taker.argval - len(keywords)), *keywords]
    later = top - path[at][1] - taker.opname.endswith("_KW")
    names = [str(step.argval) for step, _ in path[start : at + 1] if step.opname != "PUSH_NULL"]
    return _Taker(names, arguments[-1 - later] if 0 <= later < len(arguments) else "")


def _keywords(code: CodeType, steps: list[dis.Instruction]) -> tuple[str, ...]:
    """`steps` are a call, with its prefixes and the step before them."""
    if steps[-1].opname.endswith("_KW"):
        return tuple(steps[0].argval)
    return next((code.co_consts[step.arg or 0] for step in steps if step.opname == "KW_NAMES"), ())
