"""A node, a broker and Celery workers, which end with their owner."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from conformance.cluster import Cluster
from judge.database_servers import start_redis


def start_servers(owner: ExitStack) -> Cluster:
    """Starts a node and Redis. The variables of this process then name them."""
    cluster, port = Cluster(owner, nodes=1), start_redis(owner)
    # The servers must also end if a signal ends this process.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for name in [name for name in os.environ if name.startswith("BRAMA_")]:
        del os.environ[name]
    url = f"redis://127.0.0.1:{port}"
    os.environ.update(
        cluster.environment, BRAMA_TIMEOUT="40s", CELERY_BROKER_URL=url, CELERY_RESULT_BACKEND=url
    )
    return cluster


def start_worker(owner: ExitStack, folder: Path, module: str, processes: int) -> None:
    """The worker runs in `folder`, and serves the `app` of the module."""
    flags = [f"--concurrency={processes}", "--without-mingle", "--without-gossip", "--loglevel=critical"]
    _start(
        owner, folder, sys.executable, "-W", "ignore", "-m", "celery", f"--app={module}:app", "worker", *flags
    )


def _start(owner: ExitStack, folder: Path, *command: str) -> None:
    process = subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL, start_new_session=True)
    owner.enter_context(process)

    @owner.callback
    def kill_with_children() -> None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
