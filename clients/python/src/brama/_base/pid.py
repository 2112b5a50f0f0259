"""The id of this process, which tells a guarded call that it runs in a fork.

Some servers, such as uWSGI, fork without Python's hooks. So each call must ask, but the system call
would be a sixth of its cost. Linux can clear a page in each fork, and such a page caches the id.
"""

import os
import sys
from contextlib import suppress

# Python has no name for this advice of Linux 4.14.
_MADV_WIPEONFORK = 18


def _page_that_forks_clear() -> memoryview[int] | None:
    if sys.platform != "linux":
        return None
    with suppress(ImportError, OSError):
        import mmap

        page = mmap.mmap(-1, mmap.PAGESIZE, flags=mmap.MAP_PRIVATE)
        page.madvise(_MADV_WIPEONFORK)
        try:
            page.madvise(-1)
        except OSError:  # An emulator that accepts any advice, such as an old QEMU, follows none.
            return memoryview(page).cast("i")
    return None


_page = _page_that_forks_clear()


def process_id() -> int:
    if _page is None:
        return os.getpid()
    if not (pid := _page[0]):
        pid = _page[0] = os.getpid()
    return pid
