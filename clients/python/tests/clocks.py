"""A clock that only the test moves."""

from brama import Circuit


class Clock:
    """Replaces the time of a circuit's standalone client. Event loops keep the real time."""

    def __init__(self, circuit: Circuit) -> None:
        self.now = 0.0
        circuit._gate().shared.now = lambda: self.now
