"""Posts each message of a queue of RabbitMQ to a URL. ../README.md describes it."""

import argparse
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pika

import brama
import recipe


def read_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--url", required=True, help="of the dependency")
    parser.add_argument("--broker", default="amqp://127.0.0.1", help="its URL")
    parser.add_argument("--queue", default="orders", help="also the name of the circuit")
    parser.add_argument("--workers", type=int, default=1, help="threads, each with two connections")
    parser.add_argument("--timeout", type=float, default=5, help="seconds of a call")
    parser.add_argument("--delays", type=int, nargs="+", default=recipe.DELAYS, help="seconds after failures")
    parser.add_argument("--hold", type=int, default=recipe.HOLD, help="seconds of a wait with one message")
    parser.add_argument("--delivery-limit", type=int, default=20, help="of a new queue")
    return parser.parse_args()


def main() -> None:
    options, stop = read_options(), threading.Event()
    recipe.DELAYS, recipe.HOLD = options.delays, options.hold
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stop.set())
    broker = pika.URLParameters(options.broker)
    client = brama.Client(service="orders-python")
    circuit = client.circuit(options.queue, brama.Policy(adaptive=True), timeout=options.timeout)

    def post(body: bytes) -> None:
        with urlopen(options.url, body, timeout=options.timeout) as response:
            response.read()

    def work() -> None:
        try:
            recipe.consume(broker, options.queue, circuit, post, stop)
        finally:
            stop.set()  # An error of the broker ends the process, and its supervisor starts another.

    with pika.Connection(broker) as connection:
        recipe.declare(connection.channel(), options.queue, options.delivery_limit)
    with client, ThreadPoolExecutor(options.workers) as pool:
        for worker in [pool.submit(work) for _ in range(options.workers)]:
            worker.result()


if __name__ == "__main__":
    main()
