"""What the server or job runner around this process allows, and how the process ends."""

import _thread
import atexit
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

_FIRST_PID = os.getpid()
# PF_FORKNOEXEC of Linux.
_FORKED_FLAG = 0x40
# What runs at the exit, with the process that it belongs to.
_closers: dict[Callable[[], object], int] = {}
_hooked: set[int] = set()


def is_uwsgi_master() -> bool:
    """uWSGI forks without the GIL. If a thread has it then, the worker waits for it for ever."""
    uwsgi = sys.modules.get("uwsgi")
    if not (uwsgi and hasattr(uwsgi, "worker_id")):
        return False
    return not (uwsgi.worker_id() or uwsgi.mule_id() or getattr(uwsgi, "i_am_the_spooler", bool)())


def lacks_threads() -> bool:
    """Before 2.0.27, uWSGI runs threads only with `--enable-threads`."""
    return not getattr(sys.modules.get("uwsgi"), "has_threads", True)


def forbids_daemon_threads() -> bool:
    """A subinterpreter does. Another thread would keep it from closing."""
    return not _thread.daemon_threads_allowed()


def can_be_terminated() -> bool:
    """Whether this is a worker of `multiprocessing`, which its parent ends by a signal."""
    process = sys.modules.get("multiprocessing.process")
    return bool(process and process.parent_process() and process.current_process().daemon)


def at_exit(close: Callable[[], object]) -> None:
    """Calls `close` when this process ends, unless a signal kills it."""
    _closers[close] = pid = os.getpid()
    if pid in _hooked:
        return
    _hooked.add(pid)
    if util := sys.modules.get("multiprocessing.util"):
        util.Finalize(None, _close_all, exitpriority=0)
    if celery := sys.modules.get("celery.signals"):
        celery.worker_process_shutdown.connect(_close_all)
    if _is_forked():
        _close_before_os_exit()


def not_at_exit(close: Callable[[], object]) -> None:
    _closers.pop(close, None)


def _close_all(**_: object) -> None:
    for close, pid in list(_closers.items()):
        if pid == os.getpid():
            close()


def _is_forked() -> bool:
    # A job can import this package only after the fork.
    with suppress(OSError, ValueError, IndexError), open("/proc/self/stat", "rb") as stat:
        if int(stat.read().rpartition(b")")[2].split()[6]) & _FORKED_FLAG:
            return True
    return os.getpid() != _FIRST_PID or "rq.worker" in sys.modules


def _close_before_os_exit() -> None:
    """A forked child normally ends with `os._exit`, for which Python has no hook."""
    exit_now = os._exit

    def close_and_exit(status: int) -> NoReturn:
        try:
            _close_all()
        finally:
            exit_now(status)

    os._exit = close_and_exit


atexit.register(_close_all)
