"""Consumes a queue of RabbitMQ behind a circuit. docs/guide/queues.md explains it."""

import logging
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from pika.adapters.thread_safe_connection import Channel
from pika.connection import Parameters

import brama
from inbox import Inbox

Handler = Callable[[bytes], object]

DELAYS = [4, 16, 64, 256]  # Seconds after each failure. Their sum must outlast an outage.
HOLD = 60  # Seconds for which a consumer waits with one message. Far below `consumer_timeout`.
FAILURES = "brama-failures"  # The header that counts the failed calls of a message.


def consume(
    broker: Parameters, queue: str, circuit: brama.Circuit, handle: Handler, stop: threading.Event
) -> None:
    """Handles one message at a time, until `stop` is set or the broker fails."""
    with ExitStack() as owner:
        inbox = Inbox(owner, broker, queue, stop)
        for message in inbox:
            headers = message.properties.headers = message.properties.headers or {}
            try:
                called = try_call(circuit, partial(handle, message.body), FAILURES in headers, stop)
                target = None if called else queue  # A copy uses up no delivery.
            except Exception as error:
                logging.warning("a message of %s has failed: %r", queue, error)
                failures = int(str(headers.pop(FAILURES, 0)))
                if failures < len(DELAYS):
                    target, headers[FAILURES] = f"{queue}.wait-{DELAYS[failures]}", failures + 1
                else:
                    target = f"{queue}.dead"
            if target:
                inbox.move(message, target)
            else:
                inbox.acknowledge(message)


def try_call(circuit: brama.Circuit, work: Callable[[], object], again: bool, stop: threading.Event) -> bool:
    """Waits out rejections. False if it has made no call."""
    deadline = time.monotonic() + HOLD
    while time.monotonic() < deadline and not stop.is_set():
        if not circuit.wait_ready(timeout=1):
            continue
        try:
            with circuit.guard() as call:
                try:
                    work()
                except Exception:
                    if again and circuit.state == "half_open":
                        call.ignore()  # The message can be bad, so another one probes.
                    raise
            return True
        except brama.Rejected as rejected:
            stop.wait(min(rejected.retry_after or 1, 1))
    return False


def declare(channel: Channel, queue: str, delivery_limit: int = 20) -> None:
    """The queue, its dead letters, and a queue for each delay, which returns its messages."""

    def quorum_queue(name: str, leads_to: str, limit: dict[str, int]) -> None:
        arguments = {
            "x-queue-type": "quorum",
            "x-dead-letter-exchange": "",
            "x-dead-letter-routing-key": leads_to,
            "x-dead-letter-strategy": "at-least-once",
            "x-overflow": "reject-publish",  # That strategy needs it.
        }
        channel.queue_declare(name, durable=True, arguments={**arguments, **limit})

    # By default, RabbitMQ 4 drops a dead letter that readers return over 20 times.
    # Version 3 does not take -1 for "no limit".
    unlimited = {"x-queue-type": "quorum", "x-delivery-limit": 2**31 - 1}
    channel.queue_declare(f"{queue}.dead", durable=True, arguments=unlimited)
    # Only a message whose consumers crash reaches the delivery limit.
    quorum_queue(queue, f"{queue}.dead", {"x-delivery-limit": delivery_limit})
    for delay in DELAYS:
        quorum_queue(f"{queue}.wait-{delay}", queue, {"x-message-ttl": 1000 * delay})
