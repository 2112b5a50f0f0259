"""Makes a module of the examples in the manual."""

import logging
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module, invalidate_caches
from logging.handlers import BufferingHandler
from pathlib import Path
from typing import Any

import brama

# The examples that form one program: each page, and the part of it that has them.
_LIMITER = "## Put a rate limiter before the guard"
_PROGRAMS = {
    "databases": [("docs/guide/databases.md", ".*")],
    "rate_limits": [("examples/sdks/README.md", f"{_LIMITER}.*")],
    "sdks": [
        ("docs/guide/streams.md", ".*"),
        ("examples/sdks/README.md", f".*{_LIMITER}"),
        ("docs/guide/queues.md", ".*## Pause a consumer"),
    ],
}


def load(owner: ExitStack, folder: Path, program: str) -> Any:
    """Imports examples of the manual from `folder`, and registers their circuits."""
    name, text = f"{program}_examples", ""
    for page, part in _PROGRAMS[program]:
        text += re.findall(part, Path(page).read_text("utf-8"), re.DOTALL)[0]
    (folder / f"{name}.py").write_text("\n".join(re.findall(r"```python\n(.*?)```", text, re.DOTALL)))
    sys.path.insert(0, str(folder))
    invalidate_caches()
    module = import_module(name)
    owner.enter_context(module.client)
    for value in vars(module).values():
        if isinstance(value, brama.Circuit):
            value.register()
    return module


def error_of(function: Callable[..., object], *arguments: object) -> str:
    """The type of the error that the call raises. Empty if it returns."""
    try:
        function(*arguments)
    except Exception as error:
        return type(error).__name__
    return ""


@contextmanager
def counting(circuit: brama.Circuit, **expected: int) -> Iterator[None]:
    """Checks by how much the block raises the totals of the circuit."""
    before = circuit.status()
    yield
    after = circuit.status()
    for total in ("successes", "failures", "ignored", "rejected"):
        assert getattr(after, total) - getattr(before, total) == expected.get(total, 0), (before, after)


@contextmanager
def warning_of(*types: str) -> Iterator[None]:
    """Checks of which returned types the client warns in the block."""
    logging.getLogger("brama").addHandler(log := BufferingHandler(1000))
    yield
    warned = re.findall(r"of a returned (\w+)", " ".join(record.getMessage() for record in log.buffer))
    assert warned == list(types), warned
