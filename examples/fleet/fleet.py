"""Runs the services that ./build has built, and the bank that they call."""

import argparse
import json
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Mapping
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

HOST = "127.0.0.1"
PATIENCE = 300


class Bank(ThreadingHTTPServer):
    """The dependency. A GET is a payment, and a POST to /down or /up changes `failing`."""

    def __init__(self, owner: ExitStack) -> None:
        super().__init__((HOST, 0), _Teller)
        self.url = f"http://{HOST}:{self.server_port}"
        self.failing, self.delay = False, 0.0
        self.calls = 0
        # When the last payment began and ended, on the monotonic clock.
        self.last_call = (0.0, 0.0)
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()
        owner.callback(owner.enter_context(self).shutdown)


class _Teller(BaseHTTPRequestHandler):
    server: Bank

    def do_GET(self) -> None:
        began = time.monotonic()
        time.sleep(self.server.delay)
        self.server.calls += 1
        self.server.last_call = (began, time.monotonic())
        self._answer(500 if self.server.failing else 200)

    def do_POST(self) -> None:
        if known := self.path in ("/down", "/up"):
            self.server.failing = self.path == "/down"
        self._answer(200 if known else 404)

    def _answer(self, status: int) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Service:
    """The process of a service. It ends with `owner`."""

    def __init__(
        self, owner: ExitStack, launcher: Path, port: int, bank: Bank, environment: Mapping[str, str]
    ) -> None:
        self.language, self.port, self.bank = launcher.name, port, bank
        own = {"PORT": str(port), "PAYMENTS_URL": bank.url, "no_proxy": HOST}
        self.process = subprocess.Popen([launcher], env={**environment, **own}, stdin=subprocess.DEVNULL)
        owner.callback(owner.enter_context(self.process).kill)

    def await_start(self) -> None:
        deadline = time.monotonic() + PATIENCE
        while self.process.poll() is None and time.monotonic() < deadline:
            with suppress(ConnectionRefusedError), socket.create_connection((HOST, self.port)):
                return
            time.sleep(0.05)
        raise SystemExit(f"the service in {self.language} does not start")

    def checkout(self) -> str:
        """Makes one request. The answer is "paid", "failed" or "rejected"."""
        with closing(HTTPConnection(HOST, self.port, timeout=PATIENCE)) as connection:
            connection.request("GET", "/")
            return connection.getresponse().read().decode().strip()


def start_cluster(owner: ExitStack, is_tour: bool) -> str:
    command = [os.environ["BRAMA_BIN"], "dev", "--json", "--log-level=error"]
    process = owner.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
    owner.callback(process.terminate)
    if not (process.stdout and (line := process.stdout.readline())):
        raise SystemExit("`brama dev` does not start")
    endpoints = str(json.loads(line)["endpoints"])
    if is_tour:
        # The circuit is too new for the short open periods of a fleet, and would open for a minute.
        configure = [os.environ["BRAMA_BIN"], "configure", "--expiry=5s", f"--endpoints={endpoints}"]
        subprocess.run(configure, stdout=subprocess.DEVNULL, check=True)
    return endpoints


def free_ports(count: int) -> list[int]:
    with ExitStack() as owner:
        return [owner.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]


def tour(services: list[Service], bank: Bank) -> None:
    """Asks all services in rounds during an outage of the bank, and prints each new picture."""

    def show(title: str, last_answer: str) -> None:
        print(f"\n{title}")
        calls, shown = bank.calls, None
        while True:
            before = bank.calls
            answers = [service.checkout() for service in services]
            row = "".join(f"{answer:12}" for answer in answers) + str(bank.calls - before)
            if row != shown:
                print(shown := row, flush=True)
            if bank.calls > calls and set(answers) == {last_answer}:
                return
            time.sleep(0.2)

    print("\n" + "".join(f"{service.language:12}" for service in services) + "calls of the bank")
    show("The bank works.", "paid")
    bank.failing = True
    show("The bank fails. Three failures in the fleet open the circuit for all.", "rejected")
    show("After the open period, one service sends the probe of the whole fleet.", "rejected")
    bank.failing = False
    show("The bank works again. The next probe closes the circuit for all.", "paid")


def main() -> None:
    parser = argparse.ArgumentParser(prog="examples/fleet/run", description=__doc__)
    parser.add_argument("launchers", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--tour", action="store_true", help="show an outage of the bank, and end")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), ExitStack() as owner:
        endpoints = os.environ.get("BRAMA_ENDPOINTS") or start_cluster(owner, options.tour)
        environment = {**os.environ, "BRAMA_ENDPOINTS": endpoints}
        bank, launchers = Bank(owner), sorted(options.launchers.iterdir())
        ports = zip(launchers, free_ports(len(launchers)), strict=True)
        services = [Service(owner, launcher, port, bank, environment) for launcher, port in ports]
        print(f"{'cluster':12}{endpoints}")
        for service in services:
            service.await_start()
            print(f"{service.language:12}curl http://{HOST}:{service.port}")
        print(f"{'bank':12}curl -X POST {bank.url}/down    (or /up)", flush=True)
        if options.tour:
            tour(services, bank)
        else:
            print("Ctrl-C ends all of them.", flush=True)
            signal.pause()


if __name__ == "__main__":
    main()
