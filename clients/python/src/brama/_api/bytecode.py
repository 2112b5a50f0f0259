"""Follows the jumps in a function's bytecode, to find one path through a given instruction.

`awaitable_detection.py` reads that path to see what happens to the result of a call.
"""

import dis
from collections.abc import Iterator
from itertools import accumulate, pairwise
from types import CodeType

_JUMPS = frozenset(dis.hasjump)
UNCONDITIONAL_JUMPS = ("JUMP_BACKWARD", "JUMP_BACKWARD_NO_INTERRUPT", "JUMP_FORWARD")
# The jump of each of these leaves its loop.
_LOOPS = ("FOR_ITER", "SEND")
_EXITS = ("RAISE_VARARGS", "RERAISE", "RETURN_VALUE")
# Instructions, each with the height of the stack after it. Only differences of heights matter.
Path = list[tuple[dis.Instruction, int]]


def path_through(code: CodeType, offset: int) -> Path:
    """A path through the instruction at `offset`. It takes one branch of each condition."""
    steps = list(dis.get_instructions(code))
    indexes = {step.offset: index for index, step in enumerate(steps)}
    jumps = {
        index: indexes[step.argval]
        for index, step in enumerate(steps)
        if step.opcode in _JUMPS and step.argval > step.offset
    }
    at = sum(step.offset <= offset for step in steps) - 1
    order = sorted([*_before(steps, jumps, at), at, *_after(steps, jumps, at)])
    heights = accumulate(
        dis.stack_effect(steps[index].opcode, steps[index].arg, jump=following > index + 1)
        for index, following in pairwise([*order, 0])
    )
    return [(steps[index], height) for index, height in zip(order, heights, strict=True)]


def _before(steps: list[dis.Instruction], jumps: dict[int, int], index: int) -> Iterator[int]:
    sources = {target: source for source, target in jumps.items()}
    while index > 0:
        if _falls_through(steps[index - 1]):
            index -= 1
        elif index in sources:
            index = sources[index]
        else:  # Only an exception leads here.
            return
        yield index


def _after(steps: list[dis.Instruction], jumps: dict[int, int], index: int) -> Iterator[int]:
    while index + 1 < len(steps):
        if _falls_through(steps[index]) and steps[index].opname not in _LOOPS:
            index += 1
        elif index in jumps:
            index = jumps[index]
        else:
            return
        yield index


def _falls_through(step: dis.Instruction) -> bool:
    return step.opname not in UNCONDITIONAL_JUMPS and step.opname not in _EXITS
