"""The code blocks of a page, and whether real output looks like the output on the page."""

import re
from dataclasses import dataclass
from pathlib import Path

from conformance.cluster import timing

PROJECT = Path(__file__).resolve().parents[4]
# A count, a date, a time or a duration. These differ from run to run.
_FIGURE = r"\d[\d.:-]*(?:ms|s|m(?: \d+s)?)?"


@dataclass(frozen=True)
class Block:
    """`sh` has commands, `text` their output, and `log` new lines of a log."""

    language: str
    text: str


def blocks(page: str, port: int, heading: str | None = None) -> list[Block]:
    """The blocks of a page or of one section, for a cluster whose first port is `port`."""
    text = (PROJECT / page).read_text("utf-8")
    if heading:
        text = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    text = re.sub(r"^(target/debug/)?brama (init|dev)$", rf"\g<0> --port {port}", text, flags=re.M)
    # The tutorial kills a leader.
    for command, elections in (("dev", False), ("serve", True)):
        with_timing = " ".join([r"\g<0>", *timing(elections)])
        text = re.sub(rf"^ *(target/debug/)?brama {command}", with_timing, text, flags=re.M)
    # The tests can have another build than that of the demo.
    text = text.replace("PATH=$PWD/target/debug:$PATH ", "")
    text = re.sub(r"\b740[1-4]\b", lambda old: str(port + int(old[0]) - 7401), text)
    return [Block(*found) for found in re.findall(r"^```(\w+)\n(.*?)^```", text, flags=re.M | re.S)]


def shows(output: str, sample: Block) -> bool:
    """Whether each line of `sample` is in `output`, in any order and with any figures.

    `...` in the sample stands for any text.
    """
    lines = {_shape(line) for line in output.splitlines()}
    patterns = (re.escape(_shape(line)).replace(re.escape("..."), ".*") for line in sample.text.splitlines())
    return all(any(re.fullmatch(pattern, line) for line in lines) for pattern in patterns)


def _shape(line: str) -> str:
    # It is chance which replica makes a probe.
    line = re.sub(r"replica \w(?=: \d+ failed)", "a replica", line)
    # On a busy machine, the circuit can first take an outage for an overload, or the reverse.
    line = line.replace("shedding_changed", "shedding_started")
    line = re.sub(r"the (outage|overload) is over", "it is over", line)
    line = re.sub(r"(outage|overload), the dependency [a-z ]+", "a cause", line)
    return " ".join(re.sub(_FIGURE, "N", line).split())
