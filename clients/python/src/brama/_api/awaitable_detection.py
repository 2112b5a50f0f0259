"""Detects whether the caller of a guarded `def` awaits its result right away.

A plain function can return an awaitable, whose work starts only when it is awaited. Wrapping that
object lets the client see the outcome, but changes its type. That is safe if the result goes
straight to `await`, and only the caller's bytecode can tell.

Analysing a call site for the first time is slow, so do not hold a lock.
"""

import dis
import sys
from functools import cache, lru_cache, partial
from inspect import getattr_static
from itertools import takewhile
from types import CodeType, FrameType, FunctionType, MethodType, WrapperDescriptorType
from typing import Any, NamedTuple

from .bytecode import UNCONDITIONAL_JUMPS, Path, path_through
from .reader_check import check_reader

# The packages of the guards: this one, and that of `Circuit`.
_OWN_PACKAGES = (__package__, str(__package__).rpartition(".")[0])
_AWAITS = {"GET_AWAITABLE": "await", "RETURN_VALUE": "return"}
# The functions of asyncio that await their first argument, with the name of that argument.
_AWAITED_ARGUMENTS = {"wait_for": "fut", "shield": "arg", "ensure_future": "coro_or_future"}
# These instructions neither take nor give a value.
_SKIPPED = ("EXTENDED_ARG", "NOP", "NOT_TAKEN", *UNCONDITIONAL_JUMPS)
# The instructions of calls without `*` and `**`.
_CALLS = ("CALL", "CALL_KW")
_VARIABLES = ("LOAD_DEREF", "LOAD_FAST", "LOAD_GLOBAL")


class _Consumer(NamedTuple):
    """The code that receives the result of a call."""

    # `await`, `return`, or the names with which the call of a function begins.
    names: list[str]
    # The position or the keyword of the result among the arguments of that function.
    argument: int | str = ""


def goes_to_await(is_awaitable: bool = False) -> bool:
    """Whether the result goes straight to `await`, `async with` or asyncio, unseen by callers.

    In `await f(*map(guarded, keys))`, `f` takes the results. That counts as an `await` only if `f`
    is of asyncio, or if the result `is_awaitable`.
    """
    _check_once()
    called, frame = None, sys._getframe(1)
    while frame.f_back and frame.f_globals.get("__package__") in _OWN_PACKAGES:
        called, frame = frame.f_code, frame.f_back
    return _read(frame, called, is_awaitable)


@cache
def _check_once() -> None:
    check_reader(_read)


def _read(frame: FrameType, called: CodeType | None = None, is_awaitable: bool = False) -> bool:
    try:
        return _is_awaited(frame, called, is_awaitable)
    except Exception:  # Unknown bytecode must not fail the call.
        return False


def _is_awaited(frame: FrameType, called: CodeType | None, is_awaitable: bool) -> bool:
    while True:
        consumer = _consumer_of(frame.f_code, frame.f_lasti)
        if not (consumer.names[0] == "return" or _awaits(consumer, frame)):
            return False
        if not is_awaitable and _is_unpacking(frame, called):
            return False
        if consumer.names[0] != "return" or not frame.f_back:
            return consumer.names[0] != "return"
        called, frame = frame.f_code, frame.f_back


def _awaits(consumer: _Consumer, frame: FrameType) -> bool:
    names, argument = consumer
    imported = getattr(frame.f_globals.get(names[0]), "__module__", "") == "asyncio.tasks"
    name = names[1] if names[0] == "asyncio" else names[0] if imported else ""
    if name in _AWAITED_ARGUMENTS:
        return argument in (0, _AWAITED_ARGUMENTS[name])
    return names[0] == "await" or (name == "gather" and isinstance(argument, int))


def _is_unpacking(frame: FrameType, called: CodeType | None) -> bool:
    """Whether `frame` is at `f(*items)`, and runs other code than `f`. That code makes an item."""
    if not (steps := _callee(frame.f_code, frame.f_lasti)):
        return False
    variables = frame.f_globals if steps[0].opname == "LOAD_GLOBAL" else frame.f_locals
    callee: Any = variables.get(steps[0].argval)
    for step in steps[1:]:
        if not isinstance(type(callee).__getattribute__, WrapperDescriptorType):
            return False  # Only the program's code could tell the attribute.
        callee = getattr_static(callee, step.argval, None)
    while type(callee) in (MethodType, classmethod, staticmethod, partial):
        callee = callee.func if type(callee) is partial else callee.__func__
    if type(callee) is not FunctionType:
        return False
    return callee.__code__ is not called and callee.__module__ != "asyncio.tasks"


@lru_cache(maxsize=1024)
def _callee(code: CodeType, offset: int) -> list[dis.Instruction]:
    """For a call like `a.b(*items)` at `offset`, the steps that load `a.b`. Empty for others."""
    whole = path_through(code, offset)
    path, at = _essentials(whole, offset)
    call, height = path[at]
    if call.opname != "CALL_FUNCTION_EX":
        return []
    parts = [pair for pair in path[_start(path, at, height) : at] if pair[0].opname != "PUSH_NULL"]
    name = [*parts[:1], *takewhile(lambda pair: pair[0].opname == "LOAD_ATTR", parts[1:])]
    rest = parts[len(name) :]
    if not (rest and name[0][0].opname.startswith(_VARIABLES)):
        return []
    is_operand = any(after <= name[-1][1] for _, after in rest)
    first, last = name[0][0].offset, rest[0][0].offset
    is_branch = any(step.is_jump_target for step, _ in whole if first < step.offset <= last)
    return [] if is_operand or is_branch else [step for step, _ in name]


@lru_cache(maxsize=1024)
def _consumer_of(code: CodeType, offset: int) -> _Consumer:
    """What takes the result of the call at `offset`."""
    path, at = _essentials(path_through(code, offset), offset)
    # `async with` copies the result, and loads this method from the copy.
    following = [(step.opname, step.argrepr) for step, _ in path[at + 1 : at + 3]]
    if following == [("COPY", ""), ("LOAD_SPECIAL", "__aexit__")]:
        return _Consumer(["await"])
    end = next((index for index in range(at + 1, len(path)) if _takes(*path[index], path[at][1])), at)
    consumer, height = path[end]
    if consumer.opname not in _CALLS or height >= path[at][1]:
        return _Consumer([_AWAITS.get(step.opname, "") for step, _ in path[at + 1 : at + 2]] or [""])
    start = _start(path, at, height)
    if any(step.opname.startswith("CALL") and after == height for step, after in path[start:at]):
        return _Consumer([""])  # It is a method of what the named function returns.
    previous, top = path[end - 1]
    keywords = previous.argval if consumer.opname == "CALL_KW" else ()
    arguments: list[int | str] = [*range(consumer.argval - len(keywords)), *keywords]
    later = top - path[at][1] - (consumer.opname == "CALL_KW")
    names = [str(step.argval) for step, _ in path[start : at + 1] if step.opname != "PUSH_NULL"]
    return _Consumer(names, arguments[-1 - later] if 0 <= later < len(arguments) else "")


def _takes(step: dis.Instruction, after: int, height: int) -> bool:
    """Whether a step uses the value at `height`. One that drops a condition above it does not."""
    return after < height or (after == height and not step.opname.startswith("POP_"))


def _essentials(whole: Path, offset: int) -> tuple[Path, int]:
    """The steps that take or give a value, and the index of the one at `offset`."""
    path = [(step, height) for step, height in whole if step.opname not in _SKIPPED]
    return path, sum(step.offset <= offset for step, _ in path) - 1


def _start(path: Path, at: int, height: int) -> int:
    """Where the expression around the step `at` begins whose value has this `height`."""
    return max((index + 1 for index in range(at) if path[index][1] < height), default=0)
