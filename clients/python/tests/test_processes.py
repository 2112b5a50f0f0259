"""Forks, exits, and the servers and job runners that make them."""

import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path
from urllib.request import urlopen

import pytest

import brama
from brama import Client
from conformance.expect import until
from support import run

FORKS = """
import multiprocessing, os, sys
if (way := sys.argv[1]) == "gevent":
    from gevent import monkey; monkey.patch_all()
import brama
client = brama.Client(report_interval=60, acquire_timeout=40)
circuit = client.circuit(way)
def work(_=None):
    circuit.call(int)
work()
context = multiprocessing.get_context("fork")
if way == "pool":
    with context.Pool(1) as pool:
        pool.map(work, [1])
elif way == "process":
    child = context.Process(target=work)
    child.start()
    child.join()
else:
    with circuit.guard():
        pid = os.fork()
    if pid == 0:
        work()
        client.flush() if way == "gevent" else None
        (os._exit if way == "os._exit" else sys.exit)(0)
    assert os.waitpid(pid, 0)[1] == 0
    work()
assert client.flush() and client.health().dropped == 0
"""


@pytest.mark.parametrize(
    ("way", "calls"), [("fork", 4), ("os._exit", 4), ("gevent", 4), ("process", 2), ("pool", 2)]
)
def test_parents_and_children_report_their_own_calls(client: Client, way: str, calls: int) -> None:
    run(FORKS, way)
    until(lambda: client.circuit(way).status().successes, calls)


FORK_WITHOUT_HOOKS = """
import ctypes, os, sys
if sys.argv[1] == "uncached":
    sys.modules["mmap"] = None
from brama._base.pid import fork_flag
for _ in range(2):  # The child forks again.
    flag = fork_flag()
    if child := ctypes.PyDLL(None).fork():
        assert os.waitpid(child, 0)[1] == 0 and flag[0]
        break
    assert not flag[0]
"""


@pytest.mark.parametrize("way", ["cached", "uncached"])
def test_a_fork_without_hooks_clears_the_flag(way: str) -> None:
    run(FORK_WITHOUT_HOOKS, way)


APPLICATION = """
import os, brama
circuit = brama.Client(acquire_timeout=40, report_interval=0.001).circuit(os.environ["CIRCUIT"])
circuit.register()
circuit.call(int)
threads_at_fork = len(os.listdir("/proc/self/task"))

def application(_environ, start):
    start("200 OK", [])
    return [circuit.with_fallback(lambda _: b"rejected")(lambda: b"%d thread" % threads_at_fork)()]
"""


@pytest.mark.parametrize("options", [["--enable-threads"], []], ids=["threads", "no threads"])
def test_uwsgi_forks_a_master_without_threads(
    client: Client, owner: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: list[str]
) -> None:
    circuit = client.circuit(f"uwsgi {options}")
    monkeypatch.setenv("CIRCUIT", circuit.name)
    (tmp_path / "app.py").write_text(APPLICATION)
    listener = owner.enter_context(socket.create_server(("127.0.0.1", 0)))
    command = ["pyuwsgi", "--master", "--processes=2", "--die-on-term", "--disable-logging", *options]
    command += [f"--http-socket=fd://{listener.fileno()}", f"--wsgi-file={tmp_path}/app.py"]
    command += [f"--pythonpath={Path(brama.__file__).parents[1]}"]
    server = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=[listener.fileno()])
    owner.callback(owner.enter_context(server).terminate)

    def get() -> bytes:
        with urlopen(f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=60) as response:
            return bytes(response.read())

    assert get() == b"1 thread"
    until(lambda: circuit.status().successes, {"$min": 1})
    circuit.open()
    until(get, b"rejected")


SUBINTERPRETER = """
from concurrent.futures import InterpreterPoolExecutor

def work():
    import brama
    client, ran = brama.Client(acquire_timeout=40), []
    for name in ["stopped", "subinterpreter"] * 10:
        try:
            client.circuit(name).call(ran.append, name)
        except brama.Rejected:
            pass
    client.flush(30)
    return ran.count("stopped")

with InterpreterPoolExecutor(1) as pool:
    print(pool.submit(work).result())
"""


def test_a_subinterpreter_obeys_and_reports(client: Client) -> None:
    client.circuit("stopped").register()
    client.circuit("stopped").open()
    assert run(SUBINTERPRETER) == "0"
    assert client.circuit("subinterpreter").status().successes == 10
