"""The program of examples/queues/rabbitmq without a guard, to measure a backlog."""

import threading

from pika.adapters.blocking_connection import BlockingConnection

import brama
import post_orders
import recipe


def consume(
    connection: BlockingConnection,
    queue: str,
    circuit: brama.Circuit,
    handle: recipe.Handler,
    stop: threading.Event,
) -> None:
    channel = connection.channel()
    channel.basic_qos(prefetch_count=1)
    for method, _, body in channel.consume(queue, inactivity_timeout=1):
        if method and method.delivery_tag and body:
            handle(body)
            channel.basic_ack(method.delivery_tag)
        elif stop.is_set():
            return


if __name__ == "__main__":
    recipe.consume = consume
    post_orders.main()
