"""Follows the pages. A command that the page shows with its output is repeated until they agree."""

import os
import re
import signal
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from conformance.cluster import reserve_for_nodes, timing
from conformance.expect import until

from .page import PROJECT, Block, blocks, shows
from .terminal import Terminal

# An incident ends only after seconds without a rejection, which a busy machine delays. That of an
# overload needs 15 s, and did not end within a minute at a load average of 44 on 2 cores. So the
# tutorial waits only for the end of the rejections. The simulator checks the end of the incident.
PATIENCE = 120.0
# Asks for an unknown article, and prints how the calls have ended.
REPLICA = """
import collections, time
import shop

errors = collections.Counter()
for _ in range(200):
    try:
        shop.price("unknown")
    except Exception as error:
        errors[type(error).__name__] += 1
    time.sleep(0.025)
print(", ".join(f"{count} {name}" for name, count in sorted(errors.items())))
"""


def serve_files(owner: ExitStack, home: Path, port: int) -> None:
    server = Terminal(owner, home, home)
    server.type(f"python3 -u -m http.server --bind 127.0.0.1 {port}")
    until(server.output, {"$has": "Serving"})


def readme(owner: ExitStack, home: Path) -> None:
    """A 404 causes no rejection. An outage blocks the replicas, and the subscriber sees it."""
    port = reserve_for_nodes(owner, 4)
    start, connect, program, subscribe = blocks("README.md", port, "Share a circuit")
    (home / "shop.py").write_text(program.text)
    (home / "replica.py").write_text(REPLICA)
    (home / "target/debug").mkdir(parents=True)
    (home / "target/debug/brama").symlink_to(os.environ["BRAMA_BIN"])
    cluster, subscriber, terminal = (Terminal(owner, home, home) for _ in range(3))
    cluster.type(start.text)
    until(cluster.output, {"$has": "BRAMA_ENDPOINTS"})
    subscriber.type(subscribe.text)
    terminal.run(f"{connect.text}export PYTHONPATH='{PROJECT}/clients/python/src'")

    with ExitStack() as api:
        serve_files(api, home, port + 3)
        terminal.run("BRAMA_STANDALONE=1 python3 replica.py & python3 replica.py; wait")
        assert terminal.output().count("200 HTTPError\n") == 2, terminal.output()

    def outage() -> str:
        # On a busy machine a client can begin offline, which the next attempt makes up for.
        terminal.attempt("seq 3 | xargs -P 3 -n 1 python3 replica.py; brama status prices")
        return terminal.output()

    expect(outage, Block("text", "190 Rejected, 10 URLError\nprices: down, admits ...(outage)..."))
    expect(subscriber.output, Block("log", "... prices ... condition: down"))


def guide(owner: ExitStack, home: Path) -> None:
    """Runs the examples of the guide's pages against one cluster."""
    # The port after those of the three nodes is that of a dependency, and then of a dead cluster.
    port = reserve_for_nodes(owner, 4)
    cluster, terminal = Terminal(owner, home, home), Terminal(owner, home, home)
    cluster.type(" ".join([f"brama dev --port {port}", *timing(False)]))
    until(cluster.output, {"$has": "BRAMA_ENDPOINTS"})
    terminal.run(f"export PYTHONPATH='{PROJECT}/clients/python/src' BRAMA_ENDPOINTS=127.0.0.1:{port}")

    def observe(command: Block, sample: Block) -> None:
        def output() -> str:
            # On a busy machine a client can begin offline, which the next attempt makes up for.
            has_succeeded = terminal.attempt(command.text)
            return terminal.output() if has_succeeded else f"an error: {terminal.output()!r}"

        expect(output, sample)

    def read(page: str) -> None:
        steps = blocks(f"docs/{page}.md", port)
        assert any(step.language == "text" for step in steps), f"{page} shows no output"
        while steps:
            step = steps.pop(0)
            if step.language == "python":
                # The first line is a comment with the name of the file.
                (home / step.text.splitlines()[0].removeprefix("# ")).write_text(step.text)
            elif steps and steps[0].language == "text":
                observe(step, steps.pop(0))
            else:
                assert step.language == "sh", f"nothing checks this block:\n{step.text}"
                terminal.run(step.text)

    ask = Block("sh", """python3 -c 'import prices; print(prices.price("tea"))'""")
    with ExitStack() as shop:
        # While this server answers, only a rejection makes the price unknown.
        (home / "tea").write_text("cheap")
        serve_files(shop, home, port + 3)
        read("guide/guard")
        observe(ask, Block("text", "cheap"))
        stream = """python3 -c 'import exports; print(*exports.lines("tea"))'"""
        observe(Block("sh", stream), Block("text", "b'cheap'"))
    observe(ask, Block("text", "unknown"))
    for page in ("how-it-works", "failures", "classic", "guarantees"):
        read(f"concepts/{page}")

    terminal.run("brama register flags")
    table = (PROJECT / "docs/concepts/classic.md").read_text("utf-8")
    rows = re.findall(r"\| `(--[^`]+)` \|$", table, flags=re.M)
    assert rows
    for flags in rows:
        terminal.run(f"brama configure flags {flags}")


def tutorial(owner: ExitStack, home: Path) -> None:
    # The bank has the port after those of the three nodes.
    steps = blocks("docs/start/tutorial.md", reserve_for_nodes(owner, 4))
    programs = ["bank.py", "service.py"]
    first, second = Terminal(owner, PROJECT, home), Terminal(owner, PROJECT, home)
    # The length of the log before the last action, or after the last observation.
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
            (home / "brama-tutorial" / programs.pop(0)).write_text(step.text)
        elif step.language == "log":
            expect(new_lines, step)
        elif step.text.startswith("tail -f"):
            second.type(step.text)
        elif steps and steps[0].language == "text":
            observe(step, steps.pop(0))
            seen = len(second.output())
        else:
            assert step.language == "sh", f"nothing checks this block:\n{step.text}"
            seen = len(second.output())
            first.run(step.text)

    events = [line for line in second.output().splitlines() if "condition: " in line]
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
        until(is_shown, patience=PATIENCE)
    except AssertionError as error:
        raise AssertionError(f"the page shows:\n{sample.text}but the output is:\n{output}") from error


# The terminals have process groups of their own, so only the unwinding of the stack ends them.
signal.signal(signal.SIGTERM, signal.default_int_handler)
for follow in (readme, guide, tutorial):
    began = time.monotonic()
    with ExitStack() as stack:
        follow(stack, Path(stack.enter_context(tempfile.TemporaryDirectory())))
    print(f"{follow.__name__}: ok ({time.monotonic() - began:.0f} s)")
