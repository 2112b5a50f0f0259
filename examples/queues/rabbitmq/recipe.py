"""Consumes a queue of RabbitMQ behind a circuit. docs/service/queues.md explains it."""

import logging
import threading
import time
from collections.abc import Callable
from functools import partial

from pika.adapters.blocking_connection import BlockingChannel, BlockingConnection

import brama

Handler = Callable[[bytes], object]

DELAYS = [4, 16, 64, 256]  # Seconds after each failure. Their sum must outlast an outage.
HOLD = 60  # Seconds for which a consumer waits with one message. Far below `consumer_timeout`.


def consume(
    connection: BlockingConnection, queue: str, circuit: brama.Circuit, handle: Handler, stop: threading.Event
) -> None:
    """Handles one message at a time, until `stop` is set or the broker fails."""
    channel = connection.channel()
    channel.confirm_delivery()  # The broker has each copy before the original is acknowledged.
    channel.basic_qos(prefetch_count=1)
    for method, properties, body in channel.consume(queue, inactivity_timeout=1):
        if not (method and method.delivery_tag and properties) or body is None:  # The queue is empty.
            if stop.is_set():
                break
            continue
        headers = properties.headers = properties.headers or {}
        headers.pop("x-death", None)  # The broker would take the return of a copy for a cycle.
        try:
            called = try_call(connection, circuit, partial(handle, body), "failures" in headers, stop)
            copy_to = None if called else queue  # A copy uses up no delivery.
        except Exception as error:
            logging.warning("a message of %s has failed: %r", queue, error)
            failures = int(str(headers.pop("failures", 0)))
            if failures < len(DELAYS):
                copy_to, headers["failures"] = f"{queue}.wait-{DELAYS[failures]}", failures + 1
            else:
                copy_to = f"{queue}.dead"
        if copy_to:
            channel.basic_publish("", copy_to, body, properties, mandatory=True)
        if stopping := stop.is_set():
            channel.cancel()  # Before the acknowledgement, so that no further message arrives.
        channel.basic_ack(method.delivery_tag)
        if stopping:
            break
    channel.close()


def try_call(
    connection: BlockingConnection,
    circuit: brama.Circuit,
    work: Callable[[], object],
    again: bool,
    stop: threading.Event,
) -> bool:
    """Waits out rejections, and sends heartbeats meanwhile. False if it has made no call."""
    deadline = time.monotonic() + HOLD
    while time.monotonic() < deadline and not stop.is_set():
        if not circuit.wait_ready(timeout=1):
            connection.process_data_events()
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
            connection.sleep(min(rejected.retry_after or 1, 1))
    return False


def declare(channel: BlockingChannel, queue: str, delivery_limit: int = 20) -> None:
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

    channel.queue_declare(f"{queue}.dead", durable=True, arguments={"x-queue-type": "quorum"})
    # Only a message whose consumers crash reaches the delivery limit.
    quorum_queue(queue, f"{queue}.dead", {"x-delivery-limit": delivery_limit})
    for delay in DELAYS:
        quorum_queue(f"{queue}.wait-{delay}", queue, {"x-message-ttl": 1000 * delay})
