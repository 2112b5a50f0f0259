"""Counts this process's consecutive failures, and acts when they are enough to open the circuit.

Only the cluster opens a circuit, and that takes a round trip. So the failures are reported at once,
and new calls wait for the answer: that is a hold. Without a cluster, they open the offline breaker.
See "Hold" in docs/internals/protocol.md. Needs the client's lock.
"""

from ..._base.wire import Key
from ..._outcome.verdict import Failure
from ..outcomes import Item
from ..shared import Shared
from ..state import Hold, Run, State


def threshold(state: State, rule: str) -> float:
    """How many consecutive failures of this rule open the offline breaker, or begin a hold."""
    view = state.view
    return view.class_limits.get(rule, view.offline.failures if state.breaker else view.hold_after)


def count_failure(
    shared: Shared, key: Key, state: State, item: Item, failure: Failure, sampled: bool, now: float
) -> None:
    """Counts a failure that `item` already has."""
    view, breaker = state.view, state.breaker
    rule = view.rule_of(failure.error_class)
    run = state.runs.setdefault(rule, Run(now))
    run.failures += 1
    run.unsampled += not sampled
    limit = threshold(state, rule)
    if run.failures < limit:
        return
    if breaker:
        if breaker.state == "closed":
            breaker.enter("open", failure.reason, now + view.offline.open)
    # A last known mode overrules the failures.
    elif not (state.hold or view.only_mode):
        if now - run.began <= limit * state.report.burst:
            # Failures that come this fast are not a coincidence. So they all count as sampled, and
            # the cluster sees that they are consecutive.
            item.sampled.add("failures", run.unsampled)
        shared.work_queue.flush_early(key)
        if shared.settings.on_unreachable == "allow":
            state.runs.clear()
        else:
            state.hold = Hold(now + shared.settings.acquire_timeout, failure.reason)
            state.shadow_breaker.open(view.offline, now)
