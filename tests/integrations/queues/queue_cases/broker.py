"""What the cases need of a broker and of its example program."""

import subprocess
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

PATIENCE = 120
# The seconds of RabbitMQ's heartbeat and of JetStream's AckWait. Each pause lasts longer.
LEASE = 5


@dataclass(frozen=True)
class Options:
    """The settings of a consumer. Times are in seconds."""

    # None stands for those of the recipe.
    delays: Sequence[int] | None = None
    timeout: int = 3
    workers: int = 1
    guarded: bool = True


class Broker(Protocol):
    name: str

    def command(self, queue: str, url: str, options: Options) -> list[str]:
        """Starts a consumer, which declares its queue."""

    def consumers(self, queue: str) -> int:
        """The consumers that wait for a message."""

    def publish(self, queue: str, body: str) -> None:
        """Returns when the broker has stored the message."""

    def dead_letters(self, queue: str) -> list[str]:
        """All so far."""

    def left(self, queue: str) -> int:
        """The messages that are neither acknowledged nor dead, once no consumer runs."""

    def check_deliveries(self, queue: str, calls: int, handed_over: int) -> None:
        """Asserts that only calls, and consumers that ended in a pause, have used up deliveries."""


def start(
    owner: ExitStack, command: Sequence[str], log: Path, environment: Mapping[str, str]
) -> subprocess.Popen[bytes]:
    """The process ends with `owner`.

    It gets no session of its own. Linux can share the processors among sessions, and dozens of
    consumers would then starve the node.
    """
    with log.open("a") as output:
        process = subprocess.Popen(
            command, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    owner.callback(owner.enter_context(process).kill)
    return process
