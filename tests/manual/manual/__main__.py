"""Follows the pages. A command that the page shows with its output is repeated until they agree."""

import os
import signal
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from conformance.cluster import reserve_for_nodes
from conformance.expect import until

from .page import PROJECT, Block, blocks, shows
from .terminal import Terminal


def readme(owner: ExitStack, home: Path) -> None:
    start, program, commands, sample = blocks("README.md", reserve_for_nodes(owner, 3), "Open a circuit")
    (home / "clients").symlink_to(PROJECT / "clients")
    (home / "checkout.py").write_text(program.text)
    (home / "target/debug").mkdir(parents=True)
    (home / "target/debug/brama").symlink_to(os.environ["BRAMA_BIN"])
    cluster, terminal = Terminal(owner, home, home), Terminal(owner, home, home)
    cluster.type(start.text)
    until(cluster.output, {"$has": "127.0.0.1"})

    def output() -> str:
        # On a busy machine a client can begin offline. The next attempt needs a new circuit.
        terminal.attempt(commands.text)
        printed = terminal.output()
        terminal.attempt("brama unregister payments")
        return printed

    expect(output, sample)


def tutorial(owner: ExitStack, home: Path) -> None:
    steps = blocks("docs/start/tutorial.md", reserve_for_nodes(owner, 3))
    first, second = Terminal(owner, PROJECT, home), Terminal(owner, PROJECT, home)
    # The length of the log before the last command.
    seen = 0

    def new_lines() -> str:
        return second.output()[seen:]

    def observe(command: Block, sample: Block) -> None:
        def output() -> str:
            first.attempt(command.text)
            # After the kill, the survivors name the dead leader for a moment.
            is_stale = "does not respond" in first.output() and "node 3 is the leader" in first.output()
            return "" if is_stale else first.output()

        expect(output, sample)

    second.run("")
    while steps:
        step = steps.pop(0)
        if step.language == "python":
            (home / "brama-tutorial/service.py").write_text(step.text)
        elif step.language == "log":
            expect(new_lines, step)
        elif step.text.startswith("tail -f"):
            second.type(step.text)
        elif steps and steps[0].language == "text":
            observe(step, steps.pop(0))
        else:
            assert step.language == "sh", f"nothing checks this block:\n{step.text}"
            seen = len(second.output())
            first.run(step.text)

    events = [line for line in second.output().splitlines() if " -> " in line]
    assert len(events) == len(set(events)), f"the subscriber has repeated an event: {events}"
    assert not (home / "brama-tutorial").exists()


def expect(read: Callable[[], str], sample: Block) -> None:
    """Reads until the output looks like the sample."""
    output = ""

    def is_shown() -> bool:
        nonlocal output
        output = read()
        return shows(output, sample)

    try:
        until(is_shown)
    except AssertionError as error:
        raise AssertionError(f"the page shows:\n{sample.text}but the output is:\n{output}") from error


# The terminals have process groups of their own, so only the unwinding of the stack ends them.
signal.signal(signal.SIGTERM, signal.default_int_handler)
for follow in (readme, tutorial):
    began = time.monotonic()
    with ExitStack() as stack:
        follow(stack, Path(stack.enter_context(tempfile.TemporaryDirectory())))
    print(f"{follow.__name__}: ok ({time.monotonic() - began:.0f} s)")
