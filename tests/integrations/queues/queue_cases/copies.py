"""What each broker does with the copies that its recipe publishes. One consumer is enough."""

from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pika

from .broker import Broker, Options
from .fleet import Fleet
from .jetstream import JetStream
from .rabbitmq import PRODUCER, RabbitMq

# One failure makes a delay of a second, and the next a dead letter.
_ONE_DELAY = Options(delays=(1,))


def properties(fleet: Fleet) -> str:
    """A bad message has each property that RabbitMQ acts on."""
    broker = fleet.broker
    assert isinstance(broker, RabbitMq)
    dependency = fleet.start_one(Options(delays=(4,)))
    dead, other, hidden, expired = (f"{fleet.name}.{end}" for end in ("dead", "other", "hidden", "expired"))
    kept: dict[str, Any] = {"priority": 7, "message_id": "1", "correlation_id": "2", "app_id": "shop"}
    own: dict[Any, Any] = {"trace": "3", "failures": "none"}
    sent = pika.BasicProperties(
        user_id=PRODUCER,
        expiration="3000",
        reply_to="amq.rabbitmq.reply-to",
        headers=own | {"CC": [fleet.name, other], "BCC": [hidden]},
        **kept,
    )
    with broker.channel() as channel:
        # What the two other queues get expires into a third.
        onward = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": expired}
        for name, arguments in ((other, onward), (hidden, onward), (expired, None)):
            channel.queue_declare(name, durable=True, arguments=arguments)
        channel.basic_consume("amq.rabbitmq.reply-to", print, auto_ack=True)
        channel.basic_publish("", other, b"poison", sent)
    fleet.until(lambda: broker.size(dead), {"$min": 1})
    times = [call.ended for call in dependency.calls]
    assert [later - earlier > 3.6 for earlier, later in pairwise(times)] == [True], times
    fleet.until(lambda: [broker.size(name) for name in (other, hidden, expired)], [0, 0, 2])

    # A reader returns the dead letter more often than the default limit of RabbitMQ 4 allows.
    for _ in range(25):
        fleet.until(lambda: broker.size(dead), 1)
        with broker.channel() as channel:
            copy = channel.basic_get(dead)[1]
    assert copy
    assert copy.headers
    assert {name: getattr(copy, name) for name in kept} == kept
    assert own.items() <= copy.headers.items(), copy.headers
    assert str(copy.reply_to).startswith("amq.rabbitmq.reply-to."), copy.reply_to
    assert copy.expiration is None, "the dead letter expires"
    return "2 calls, and 1 dead letter with its other properties"


def refused_copy(fleet: Fleet) -> str:
    """The queue of the delay is full, and then it is gone."""
    broker = fleet.broker
    assert isinstance(broker, RabbitMq)
    dependency, delay = fleet.start_one(_ONE_DELAY), f"{fleet.name}.wait-1"
    with broker.channel() as channel:
        channel.queue_delete(delay)
        full = {"x-max-length": 0, "x-overflow": "reject-publish"}
        channel.queue_declare(delay, durable=True, arguments=full)
    fleet.publish(1, "poison")
    fleet.publish(5)
    fleet.until(lambda: len(dependency.finished()), 5)
    fleet.sleep(2)
    # The broker confirms a copy that reaches the queue while that is being deleted.
    with fleet.frozen(), broker.channel() as channel:
        channel.queue_delete(delay)
    assert f"{delay} does not exist" in fleet.await_crash()
    # With the delivery limit 0, only an original that was never acknowledged gets there.
    fleet.until(fleet.dead_letters, ["poison-0"])
    return "the others go on, and the original is kept"


def alarm(fleet: Fleet) -> str:
    """A disk alarm begins during a pause. After the pause, the first two calls fail."""
    broker = fleet.broker
    assert isinstance(broker, RabbitMq)
    dependency = fleet.start_one(_ONE_DELAY, paused=True)
    fleet.publish(2, "poison")
    fleet.publish(20)
    with broker.disk_alarm():
        fleet.circuit("/mode", {"mode": "normal"})
        fleet.until(lambda: len(dependency.finished()), 20)
        fleet.sleep(2)
        assert fleet.failures().total() == 2, "the alarm has let a copy pass"
    fleet.finish()
    assert fleet.failures().total() == 4, fleet.failures()
    return "20 of 20 messages are finished during the alarm"


def refused_dead_letter(fleet: Fleet) -> str:
    """The stream of the dead letters has no room for a while."""
    broker = fleet.broker
    assert isinstance(broker, JetStream)
    dependency = fleet.start_one(_ONE_DELAY)
    broker.limit_dead_letters(fleet.name, 1)
    fleet.publish(1, "poison")
    fleet.until(lambda: fleet.failures().total(), {"$min": 3})
    fleet.publish(5)
    fleet.until(lambda: len(dependency.finished()), 5)
    broker.limit_dead_letters(fleet.name, -1)
    fleet.finish()
    assert broker.headers_of_dead_letter(fleet.name) == ["Trace: 1"]
    return "the others go on, and the dead letter arrives later with its own headers"


# An alarm stops all producers of the broker, so that case has the second group for itself.
COPIES: list[dict[type[Broker], dict[str, Callable[[Fleet], str]]]] = [
    {
        RabbitMq: {"properties": properties, "refused-copy": refused_copy},
        JetStream: {"refused-dead-letter": refused_dead_letter},
    },
    {RabbitMq: {"alarm": alarm}},
]
