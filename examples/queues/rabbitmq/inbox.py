"""Takes the messages of a queue of RabbitMQ one by one, and moves them to other queues."""

import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, suppress
from queue import Empty, SimpleQueue
from typing import NamedTuple, cast

import pika
from pika.connection import Parameters
from pika.spec import Basic

LAST_WAIT = 10  # Seconds for which a consumer that stops waits for its copies.


class Message(NamedTuple):
    method: Basic.Deliver
    properties: pika.BasicProperties
    body: bytes

    @property
    def tag(self) -> int:
        return cast(int, self.method.delivery_tag)  # Each delivered message has one.


class Inbox:
    """Yields messages until `stop` is set. Each one needs `acknowledge` or `move`.

    An alarm of the broker blocks each connection that publishes. So the copies have their own
    connection and thread, and the consumer goes on with other messages. All ends with `owner`.
    """

    def __init__(self, owner: ExitStack, broker: Parameters, queue: str, stop: threading.Event) -> None:
        self._queue, self._stop = queue, stop
        # The connections close first, which ends a copy that still waits.
        self._copier = owner.enter_context(ThreadPoolExecutor(1))
        self._copies = deque[Future[None]]()

        self._channel = owner.enter_context(pika.Connection(broker)).channel()
        self._consumer: str | None = None
        self._messages, self._cancelled = SimpleQueue[Message](), threading.Event()
        self._channel.add_on_cancel_callback(lambda _: self._cancelled.set())
        self._channel.basic_qos(prefetch_count=1)

        self._publisher = owner.enter_context(pika.Connection(broker)).channel()
        self._answers = SimpleQueue[object]()
        self._publisher.add_on_return_callback(lambda _, method, *_copy: self._answers.put(method))
        self._publisher.confirm_delivery(lambda frame: self._answers.put(frame.method))

    def __iter__(self) -> Iterator[Message]:
        while self._consumer or not self._stop.is_set():
            self._raise_errors()
            self._consumer = self._consumer or self._channel.basic_consume(
                self._queue, lambda _, *parts: self._messages.put(Message(*parts))
            )
            try:
                yield self._messages.get(timeout=1)
            except Empty:
                if self._stop.is_set():
                    self._cancel()
        wait(self._copies, LAST_WAIT)
        self._raise_errors()

    def acknowledge(self, message: Message) -> None:
        if self._stop.is_set():
            self._cancel()  # Otherwise the acknowledgement brings a further message.
        self._channel.basic_ack(message.tag)

    def move(self, message: Message, target: str) -> None:
        """Returns at once. The message is acknowledged when the broker has confirmed its copy."""
        # The broker would act on these again. It refuses the id of another user, routes to each
        # queue of CC, and takes the return of a copy with x-death for a cycle.
        properties = message.properties
        properties.user_id = None
        properties.headers = {
            name: value for name, value in (properties.headers or {}).items() if name not in ("CC", "x-death")
        }
        if target != self._queue:
            properties.expiration = None  # It would cut a delay short, or delete a dead letter.
        self._cancel()  # The message fills the prefetch of this consumer, so a new one takes over.
        self._copies.append(self._copier.submit(self._copy, message, target))

    def _copy(self, message: Message, target: str) -> None:
        while True:
            self._publisher.basic_publish("", target, message.body, message.properties, mandatory=True)
            answer = self._answer()
            if isinstance(answer, Basic.Return):
                self._answer()  # Its Basic.Ack must not confirm the next copy.
                raise LookupError(f"the queue {target} does not exist")
            if isinstance(answer, Basic.Ack):
                self._channel.basic_ack(message.tag)
                return
            time.sleep(1)  # The queue is full.

    def _answer(self) -> object:
        while self._publisher.is_open:
            with suppress(Empty):
                return self._answers.get(timeout=1)
        raise ConnectionError(f"the channel for copies of {self._queue} is closed: see the broker's log")

    def _cancel(self) -> None:
        if self._consumer:
            self._channel.basic_cancel(self._consumer)
            self._consumer = None

    def _raise_errors(self) -> None:
        while self._copies and self._copies[0].done():
            self._copies.popleft().result()
        if self._cancelled.is_set() or not (self._channel.is_open and self._publisher.is_open):
            raise ConnectionError(f"the consumer of {self._queue} is disconnected: see the broker's log")
