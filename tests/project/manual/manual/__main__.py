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
BANK = """
class CardDeclined(Exception): pass

def charge(cents, *, idempotency_key, timeout, retries):
    raise CardDeclined() if idempotency_key < 10 else TimeoutError()
"""
CUSTOMERS = """
import checkout

errors = []
for order in range(16):
    try:
        checkout.charge(order, 100)
    except Exception as error:
        errors.append(type(error).__name__)
print(*errors)
"""


def payment(owner: ExitStack, home: Path) -> None:
    """Runs the README's first example without a cluster, where only `exclude` excuses an error."""
    example = next(block for block in blocks("README.md", 0) if block.language == "python")
    (home / "checkout.py").write_text(f"import bank\n{example.text}")
    (home / "bank.py").write_text(BANK)
    (home / "customers.py").write_text(CUSTOMERS)
    (home / "clients").symlink_to(PROJECT / "clients")
    terminal = Terminal(owner, home, home)
    terminal.run("PYTHONPATH=clients/python/src BRAMA_STANDALONE=1 python3 customers.py")
    assert "CardDeclined " * 10 + "TimeoutError " * 5 + "Rejected" in terminal.output(), terminal.output()


def shared_circuit(owner: ExitStack, home: Path) -> None:
    port = reserve_for_nodes(owner, 3)
    start, program, commands, sample = blocks("docs/start/install.md", port, "Share a circuit")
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
        steps = blocks(f"docs/guide/{page}.md", port)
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
        server = Terminal(shop, home, home)
        server.type(f"python3 -u -m http.server --bind 127.0.0.1 {port + 3}")
        until(server.output, {"$has": "Serving"})
        read("guard")
        observe(ask, Block("text", "cheap"))
    observe(ask, Block("text", "unknown"))
    for page in ("how-it-works", "failures", "policy", "limits"):
        read(page)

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
for follow in (payment, shared_circuit, guide, tutorial):
    began = time.monotonic()
    with ExitStack() as stack:
        follow(stack, Path(stack.enter_context(tempfile.TemporaryDirectory())))
    print(f"{follow.__name__}: ok ({time.monotonic() - began:.0f} s)")
