"""The clocks, in seconds. Tools such as freezegun replace `time.monotonic` in all modules."""

import time
from collections.abc import Callable
from functools import partial
from types import MethodType

# Deadlines of the network must pass, also while the time of a test stands still.
if hasattr(time, "clock_gettime"):
    # A bound method is quicker to call than a `partial`.
    real_time: Callable[[], float] = MethodType(time.clock_gettime, time.CLOCK_MONOTONIC)
else:
    real_time = partial(time.monotonic)

# A fork inherits this with the code, so a late worker is as old as the release that it runs.
_LOADED_AT = real_time()


def process_age() -> float:
    """The time since this package was loaded, in this process or in one from which it is forked."""
    return real_time() - _LOADED_AT


def program_time() -> float:
    """The clock of a standalone client. A test can move it, to let an open circuit expire."""
    return time.monotonic()
