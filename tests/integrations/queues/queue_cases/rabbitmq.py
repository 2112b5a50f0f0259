"""A RabbitMQ that listens only on loopback, and shares no file with an installed service."""

import json
import os
import socket
import subprocess
import sys
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import AMQPConnectionError, ChannelClosedByBroker

import recipe
from conformance.expect import until
from conformance.ports import HOST, reserve

from .broker import LEASE, PATIENCE, Options, start

PRODUCER, _CONSUMER = "producer", "consumer"
_DEFINITIONS = {
    "vhosts": [{"name": "/"}],
    "users": [{"name": user, "password": user, "tags": []} for user in (PRODUCER, _CONSUMER)],
    "permissions": [
        {"user": user, "vhost": "/", "configure": ".*", "read": ".*", "write": ".*"}
        for user in (PRODUCER, _CONSUMER)
    ],
}
_ERLANG = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}"
# The recipe's own minute is longer than the pauses of the short cases.
_HOLD = 4 * LEASE


class RabbitMq:
    name = "rabbitmq"

    def __init__(self, owner: ExitStack, folder: Path) -> None:
        port = reserve(owner, range(3))
        self._address = f"{HOST}:{port}"
        (users := folder / "users.json").write_text(json.dumps(_DEFINITIONS))
        (folder / "rabbitmq.conf").write_text(
            f"listeners.tcp.1 = {self._address}\nlog.console.level = warning\nload_definitions = {users}\n"
        )
        self._environment = environment = {
            "PATH": os.environ["RABBITMQ_PATH"],
            "HOME": str(folder),
            "LANG": "C.UTF-8",
            "ERL_EPMD_ADDRESS": HOST,
            "ERL_EPMD_PORT": str(port + 1),
            "RABBITMQ_DIST_PORT": str(port + 2),
            "RABBITMQ_NODENAME": f"rabbit{port}@localhost",
            "RABBITMQ_CONF_ENV_FILE": str(folder / "none"),
            "RABBITMQ_CONFIG_FILE": str(folder / "rabbitmq.conf"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "plugins"),
            "RABBITMQ_MNESIA_BASE": str(folder / "data"),
            "RABBITMQ_LOG_BASE": str(folder),
            "RABBITMQ_LOGS": "-",
            # With this, the script becomes the server, so a signal to it leaves no child.
            "RUNNING_UNDER_SYSTEMD": "true",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": _ERLANG,
            "RABBITMQ_CTL_ERL_ARGS": _ERLANG,
        }
        # Otherwise Erlang starts this as a daemon, which stays.
        start(owner, ["epmd"], log := folder / "rabbitmq.log", environment)
        until(lambda: _listens(port + 1), patience=PATIENCE)
        server = start(owner, ["rabbitmq-server"], log, environment)

        def connects() -> bool:
            assert server.poll() is None, f"RabbitMQ has ended:\n{log.read_text()}"
            try:
                self._connection = pika.BlockingConnection(pika.URLParameters(self._url(PRODUCER, 0)))
            except AMQPConnectionError:
                return False
            return True

        until(lambda: server.poll() is not None or _listens(port), patience=PATIENCE)
        until(connects, patience=PATIENCE)
        # All cases share the connection, which is not safe for threads.
        self._lock = threading.Lock()
        self._channel = self._connection.channel()
        self._channel.confirm_delivery()
        self._dead = defaultdict[str, list[str]](list)
        self._delays: dict[str, set[int]] = {}

    def command(self, queue: str, url: str, options: Options) -> list[str]:
        self._delays[queue] = set(options.delays or recipe.DELAYS)
        program = "examples/queues/rabbitmq/post_orders.py"
        return [
            *(sys.executable, "-Werror::DeprecationWarning"),
            program if options.guarded else "tests/integrations/queues/unguarded/post_unguarded.py",
            *(f"--broker={self._url(_CONSUMER, LEASE)}", f"--queue={queue}", f"--url={url}"),
            *(f"--workers={options.workers}", f"--timeout={options.timeout}", f"--hold={_HOLD}"),
            "--delivery-limit=0",
            *(["--delays", *map(str, options.delays)] if options.delays else []),
        ]

    def consumers(self, queue: str) -> int:
        with self._lock:
            channel = self._connection.channel()
            try:
                found = channel.queue_declare(queue, passive=True).method.consumer_count
            except ChannelClosedByBroker:  # No consumer has declared it yet.
                return 0
            channel.close()
        return int(found or 0)

    def publish(self, queue: str, body: str) -> None:
        with self._lock:
            properties = pika.BasicProperties(delivery_mode=2)
            self._channel.basic_publish("", queue, body.encode(), properties, mandatory=True)

    def dead_letters(self, queue: str) -> list[str]:
        with self._lock:
            while body := self._channel.basic_get(f"{queue}.dead", auto_ack=True)[2]:
                self._dead[queue].append(body.decode())
        return self._dead[queue]

    def left(self, queue: str) -> int:
        return self.size(queue) + sum(self.size(f"{queue}.wait-{delay}") for delay in self._delays[queue])

    def size(self, queue: str) -> int:
        with self._lock:
            return int(self._channel.queue_declare(queue, passive=True).method.message_count or 0)

    def check_deliveries(self, queue: str, calls: int, handed_over: int) -> None:
        # With the delivery limit 0, a message that returns to its queue even once is a dead letter.
        returned = [body for body in self.dead_letters(queue) if not body.startswith("poison")]
        assert not returned, f"these messages have used up a delivery: {returned}"

    @contextmanager
    def channel(self) -> Iterator[BlockingChannel]:
        """A new channel of the producer. Its end returns the messages that it has got."""
        with self._lock, self._connection.channel() as channel:
            yield channel

    @contextmanager
    def disk_alarm(self) -> Iterator[None]:
        def require_free(size: str) -> None:
            command = ["rabbitmqctl", "--quiet", "set_disk_free_limit", size]
            subprocess.run(command, env=self._environment, check=True, timeout=PATIENCE)

        require_free("1000000GB")
        try:
            yield
        finally:
            require_free("1MB")

    def _url(self, user: str, heartbeat: int) -> str:
        return f"amqp://{user}:{user}@{self._address}/%2F?heartbeat={heartbeat}"


def _listens(port: int) -> bool:
    with socket.socket() as trial:
        return trial.connect_ex((HOST, port)) == 0
