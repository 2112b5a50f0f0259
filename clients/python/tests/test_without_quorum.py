"""Which mode a circuit obeys without a quorum."""

from contextlib import suppress

import pytest

from brama import Client, Rejected
from brama._base.wire import Json
from support import throw

FORCED = {"admit": "none", "mode": {"remaining_ms": 10_000}}
CLOSED, OPEN = {"admit": "all"}, {"admit": "none"}


class Offline:
    """An offline circuit without threads. The test gives it the answers and the time."""

    def __init__(self) -> None:
        self.circuit = Client("127.0.0.1:1").circuit("a")
        self.link, self.gate, self.now = self.circuit._runtime().link, self.circuit._gate(), 1000.0
        self.gate.shared.now = lambda: self.now
        self.gate.watched, self.gate.state.offline_at = True, 0

    def get(self, view: Json, revision: int, quorum: bool = False, cluster: str = "c") -> None:
        rest = {"name": self.gate.name, "revision": revision, "generation": 7, "offline": {"failures": 5}}
        response = {"header": {"cluster_id": cluster}, "views": [view | rest]}
        self.link.apply(response, streamed=False) if quorum else self.link._note_modes(response)

    def admits(self, fails: bool = False) -> bool:
        try:
            with suppress(OSError):
                self.circuit.call(throw, OSError()) if fails else self.circuit.call(int)
        except Rejected:
            return False
        return True


@pytest.mark.parametrize(
    ("answers", "admits"),
    [
        ([(FORCED, 5)], False),
        ([(OPEN, 5)], True),
        ([(FORCED, 5), (OPEN, 6)], True),
        ([(CLOSED, 6), (FORCED, 5)], True),
        ([(FORCED, 5), (CLOSED, 4)], False),
        ([(FORCED, 5, True), (CLOSED, 6)], True),
        ([(OPEN, 5, True), (CLOSED, 6)], False),
        ([(CLOSED, 6, True), (FORCED, 5)], True),
        ([(FORCED, 5), (CLOSED, 5, True)], True),
        ([(FORCED, 5), (CLOSED, 4, True)], False),
        ([(FORCED, 5), (CLOSED, 1, True, "other")], True),
        ([(CLOSED, 1, True), (FORCED, 5, False, "other")], True),
    ],
)
def test_the_highest_revision_decides(answers: list[tuple[Json, int]], admits: bool) -> None:
    offline = Offline()
    for answer in answers:
        offline.get(*answer)
    assert offline.admits() == admits


def test_a_repeated_mode_keeps_its_end() -> None:
    offline = Offline()
    for admits in (False, False, True):
        offline.get(FORCED, 5)
        assert offline.admits() == admits
        offline.now += 6


def test_a_stream_that_passes_a_mode_ends_it() -> None:
    offline = Offline()
    offline.get(FORCED, 5)
    offline.get(CLOSED, 3, quorum=True)
    for revision in (4, 5):
        offline.link.confirm_views({offline.gate}, revision)
        assert offline.admits() == (revision == 5)


def test_failures_stop_no_call_until_forced_closed_ends() -> None:
    offline = Offline()
    offline.get(CLOSED | {"hold_after": 5}, 4, quorum=True)
    offline.get(FORCED | CLOSED, 5)
    assert all(offline.admits(fails=True) for _ in range(10))
    offline.now += 11
    assert not all(offline.admits(fails=True) for _ in range(10))
