"""Prints costs as a table in Markdown."""

from collections.abc import Mapping

from .meter import Cost


def markdown(unit: str, columns: Mapping[int, Mapping[str, Cost | None]]) -> str:
    """A column for each size. The growth compares the last two, and the memory is of the last."""
    sizes = [f"{size:,} {unit}" for size in columns]
    head = ["ms of nodes + command", *sizes, "growth", "MiB of node, command"]
    lines = [head, ["---"] * len(head)]
    for row in dict.fromkeys(row for column in columns.values() for row in column):
        costs = [column.get(row) for column in columns.values()]
        before, last = [None, *costs][-2:]
        growth = f"{last.seconds / before.seconds:.1f}" if before and before.seconds and last else "-"
        peaks = [last.nodes.mib, last.command.mib] if last else []
        memory = ", ".join(f"{mib:.0f}" if mib else "-" for mib in peaks)
        lines.append([row, *map(_cell, costs), growth, memory])
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def _cell(cost: Cost | None) -> str:
    if cost is None:
        return "fails"
    nodes = _milliseconds(cost.nodes.seconds)
    return f"{nodes} + {_milliseconds(cost.command.seconds)}" if cost.command.seconds else nodes


def _milliseconds(seconds: float) -> str:
    return f"{seconds * 1000:,.0f}" if seconds >= 0.01 else f"{seconds * 1000:.2g}"
