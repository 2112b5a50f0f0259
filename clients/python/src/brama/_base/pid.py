"""Tells a guarded call that it runs in a fork.

Some servers, such as uWSGI, fork without Python's hooks. So each call must ask, but `getpid` would
be a sixth of its cost. Linux can clear a page in each fork, so a flag in such a page answers.
"""

import os
import sys
from contextlib import suppress
from typing import Any

# Python has no name for this advice of Linux 4.14.
_MADV_WIPEONFORK = 18


class _PidFlag:
    """Stands in for the page on other systems."""

    _pid = 0

    def __getitem__(self, _index: int) -> bool:
        return self._pid == os.getpid()

    def __setitem__(self, _index: int, value: bool) -> None:
        self._pid = os.getpid() if value else 0


def fork_flag() -> Any:
    """Returns an object whose element 0 is true until the program clears it or forks."""
    flag: Any = _PidFlag()
    if sys.platform == "linux":
        with suppress(ImportError, OSError):
            import mmap

            page = mmap.mmap(-1, mmap.PAGESIZE, flags=mmap.MAP_PRIVATE)
            page.madvise(_MADV_WIPEONFORK)
            try:
                page.madvise(-1)
            except OSError:  # An emulator that accepts any advice, as old QEMUs do, follows none.
                flag = page
    flag[0] = True
    return flag
