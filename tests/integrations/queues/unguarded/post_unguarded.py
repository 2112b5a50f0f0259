"""The program of examples/queues/rabbitmq without a guard, to measure a backlog."""

import threading
from contextlib import ExitStack

from pika.connection import Parameters

import brama
import post_orders
import recipe
from inbox import Inbox


def consume(
    broker: Parameters, queue: str, circuit: brama.Circuit, handle: recipe.Handler, stop: threading.Event
) -> None:
    with ExitStack() as owner:
        inbox = Inbox(owner, broker, queue, stop)
        for message in inbox:
            handle(message.body)
            inbox.acknowledge(message)


if __name__ == "__main__":
    recipe.consume = consume
    post_orders.main()
