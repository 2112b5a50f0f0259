"""A node, a broker and Celery workers, which end with their owner."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from conformance.cluster import Cluster
from conformance.expect import until
from conformance.ports import reserve


def start_servers(owner: ExitStack) -> Cluster:
    """Starts a node and Redis. The variables of this process then name them."""
    cluster, port = Cluster(owner, nodes=1), reserve(owner)
    _start(owner, cluster.folder, "redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "")
    until(lambda: _listens(port))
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
    # A signal for our own group does not reach the new one, so it must close `owner`.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    @owner.callback
    def kill_with_children() -> None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def _listens(port: int) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0
