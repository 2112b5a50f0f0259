"""Each case asserts what must hold, and returns its figures."""

import time
from collections.abc import Callable
from functools import partial
from itertools import pairwise

import recipe
from conformance.expect import Json

from .broker import LEASE, PATIENCE, Options
from .dependency import Fault
from .fleet import Fleet

Case = Callable[[Fleet], str]
_ADAPTIVE: Json = {"adaptive": True}
_BUILT_IN: Json = {"adaptive": False}


def _patience(options: Options) -> float:
    return sum(options.delays or recipe.DELAYS) + PATIENCE


def outage(
    policy: Json, fault: Fault, seconds: float, options: Options, limit: float | None, fleet: Fleet
) -> str:
    """`limit` is the seconds after the recovery within which all consumers must work again."""
    dependency = fleet.start(policy, options)
    with fleet.traffic():
        dependency.fault = fault
        fleet.note("the outage begins")
        fleet.sleep(seconds)
        fleet.until(lambda: fleet.circuit()["condition"], "down")
        dependency.fault, recovery = None, time.monotonic()
        fleet.note("the outage ends")
        took = fleet.all_work_after(recovery)
    fleet.finish(_patience(options))
    failures = fleet.failures()
    figures = (
        f"{len(fleet.sent)} messages, none lost; {failures.total()} failed calls, at most "
        f"{max(failures.values())} of one message; all consumers work after {took:.1f} s"
    )
    assert limit is None or took <= limit, figures
    return figures


def forced_open(seconds: float, fleet: Fleet) -> str:
    """A pause that is longer than the lease and than RabbitMQ's hold, with a deployment in it."""
    dependency = fleet.start(_ADAPTIVE, Options())
    fleet.circuit("/mode", {"mode": "forced_open"})
    with fleet.traffic():
        # A new process of Python knows the mode only after a rejection, which must cost nothing.
        fleet.sleep(2)
        fleet.publish(8)
        fleet.restart()
        fleet.sleep(seconds)
        assert len(dependency.finished()) < len(fleet.sent) - 8, "the consumers have not paused"
        assert (rejected := fleet.rejected()) <= 8, f"the consumers have tried {rejected} calls in the pause"
        ended = time.monotonic()
        fleet.circuit("/mode", {"mode": "normal"})
        took = fleet.all_work_after(ended)
    fleet.finish()
    assert len(dependency.calls) == len(fleet.sent), "a message was handled twice"
    return f"{len(fleet.sent)} messages, each handled once; all consumers work after {took:.1f} s"


def poison(policy: Json, options: Options, fleet: Fleet) -> str:
    """Five messages in a row always get a 500."""
    dependency, delays = fleet.start(policy, options), options.delays or recipe.DELAYS
    began, first = time.monotonic(), len(fleet.sent)
    fleet.publish(5, "poison")
    with fleet.traffic():
        # They can open the circuit each time that they return together.
        fleet.until(lambda: len(fleet.dead_letters()), 5, _patience(options) + 5 * 60)
    took = time.monotonic() - began
    fleet.finish()
    for body in fleet.sent[first : first + 5]:
        times = [call.ended for call in dependency.calls if call.body == body]
        gaps = [later - earlier for earlier, later in pairwise(times)]
        assert len(gaps) == len(delays), f"{body} has had {len(times)} calls"
        assert all(gap > 0.9 * delay for gap, delay in zip(gaps, delays, strict=True)), gaps
    others = [call.ended for call in dependency.calls if call.succeeded and began < call.ended < began + took]
    assert others, "the other messages have waited for the poison"
    pause = max(later - earlier for earlier, later in pairwise([began, *others]))
    return f"5 dead letters after {took:.0f} s; {len(others)} others, with gaps of up to {pause:.1f} s"


def poison_alone(policy: Json, options: Options, fleet: Fleet) -> str:
    """The five messages have the queue for themselves, until they look like an outage."""
    fleet.start(policy, options)
    fleet.until(fleet.unfinished, 0)
    changes = fleet.state_changes()
    fleet.publish(5, "poison")
    fleet.until(lambda: fleet.circuit()["condition"], "down")
    with fleet.traffic():
        took = fleet.all_work_after(time.monotonic())
    fleet.finish(_patience(options))
    if policy is not _ADAPTIVE:
        # No message that has failed before opens the circuit again as its probe.
        assert changes[:3] == ["circuit_opened", "circuit_half_opened", "circuit_closed"], changes
    return (
        f"all consumers work after {took:.1f} s; {changes.count('circuit_opened')} openings; 5 dead letters"
    )


def overload(seconds: float, fleet: Fleet) -> str:
    """16 workers with a timeout of 1 s have a backlog. The dependency serves ten calls a second."""
    options, possible = Options(timeout=1, workers=4), int(10 * seconds)
    dependency = fleet.start(_ADAPTIVE, options)
    fleet.until(fleet.unfinished, 0)
    dependency.service_time, began = 0.1, time.monotonic()
    fleet.publish(possible + 100)
    fleet.sleep(began + seconds - time.monotonic())
    calls = dependency.calls[:]
    finished = len({call.body for call in calls if call.succeeded and began < call.ended < began + seconds})
    dependency.service_time = 0
    fleet.finish(_patience(options))
    figures = f"{finished} of {possible} possible messages; {fleet.failures().total()} timeouts; none lost"
    assert finished >= 0.7 * possible, figures
    return figures


def backlog(messages: int, fleet: Fleet) -> str:
    """Two fleets work at the same time, so that both have the same machine."""
    fleets = {True: fleet, False: fleet.twin("unguarded")}
    for guarded, each in fleets.items():
        each.start(_ADAPTIVE, Options(guarded=guarded)).latency = 0.05
    for each in fleets.values():
        each.until(each.unfinished, 0)
    began = time.monotonic()
    for _ in range(messages):
        for each in fleets.values():
            each.publish()
    for each in fleets.values():
        each.finish()
    guarded_time, plain_time = (each.dependency.calls[-1].ended - began for each in fleets.values())
    figures = f"{messages} messages take {guarded_time:.1f} s, and {plain_time:.1f} s without a guard"
    assert guarded_time <= 1.03 * plain_time, figures
    return figures


_QUICK = Options(delays=(1, 2, 4, 8, 16, 32, 64))
_SOON: Json = _BUILT_IN | {"expiry": {"ms": 3000}}
# The cases of one group run at the same time, with both brokers.
SHORT: list[dict[str, Case]] = [
    {
        "refuse-adaptive": partial(outage, _ADAPTIVE, "refuse", 3 * LEASE, _QUICK, None),
        "hang-shared": partial(outage, _SOON, "hang", 3 * LEASE, _QUICK, None),
        "forced-open": partial(forced_open, 5 * LEASE),
        "poison-adaptive": partial(poison, _ADAPTIVE, Options(delays=(1, 2, 3, 4))),
        "poison-alone-shared": partial(poison_alone, _SOON, Options(delays=(1, 1, 1, 10))),
    }
]
LONG: list[dict[str, Case]] = [
    {
        "refuse-adaptive": partial(outage, _ADAPTIVE, "refuse", 100, Options(), 10),
        "reset-adaptive": partial(outage, _ADAPTIVE, "reset", 100, Options(), 10),
        "hang-adaptive": partial(outage, _ADAPTIVE, "hang", 100, Options(), 10),
    },
    {
        "refuse-shared": partial(outage, _BUILT_IN, "refuse", 100, Options(), None),
        "hang-shared": partial(outage, _BUILT_IN, "hang", 100, Options(), None),
        "forced-open": partial(forced_open, 100),
    },
    {
        "poison-adaptive": partial(poison, _ADAPTIVE, Options()),
        "poison-shared": partial(poison, _BUILT_IN, Options()),
        "poison-alone-adaptive": partial(poison_alone, _ADAPTIVE, Options()),
        "poison-alone-shared": partial(poison_alone, _BUILT_IN, Options()),
    },
    {"overload": partial(overload, 120)},
    {"backlog": partial(backlog, 2000)},
]
