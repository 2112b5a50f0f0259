"""Keeps the outcomes of one circuit as items, until the next report takes them.

Outcomes that come too late to change the circuit's state are only summed up, so the buffer stays
small during an outage. See "Items" in docs/internals/protocol.md. Needs the client's lock.
"""

from math import inf

from ..._base.wire import Json, Key
from ..._outcome.verdict import Failure, Kind
from ..fact_list import FactList
from ..outcomes import Item
from ..shared import Shared
from ..state import State
from ..ticket import Ticket
from ..view import Reporting

MAX_ITEMS = 128
_NO_CALLS = Item()


class ReportBuffer:
    def __init__(self, shared: Shared, key: Key, state: State) -> None:
        self._shared, self._key, self._state = shared, key, state
        self.items: list[Item] = []
        # The calls since the last regular report, for the field `sample`.
        self.period = Item()
        # The outcomes that count only in the totals.
        self.old = Item()
        # When a probe of the offline breaker last succeeded. Earlier failures are out of date.
        self.recovered_at = -inf

    def add(
        self,
        ticket: Ticket,
        kind: Kind,
        now: float,
        failure: Failure | None = None,
        count: int = 1,
        was_slow: bool = False,
    ) -> Item:
        """Adds an outcome to the item to which it belongs, and returns that item."""
        shared, view = self._shared, self._state.view
        shared.work_queue.busy.add(self._key)
        # The generations of a replaced cluster mean nothing to the new one.
        generation = ticket.generation if ticket.cluster in ("", shared.cluster) else 0
        # Late calls share the item `old`. Otherwise each change between late and current calls
        # would begin a new item.
        late = generation is not None and generation < (view.generation or 1)
        if shared.alone or (late and not ticket.permit and not (failure and failure.retry_after_ms)):
            item = self.old
        else:
            rule = view.rule_of(failure.error_class) if failure else ""
            item = self.item_for(generation, ticket.permit, failure, rule, now)
        item.add(kind, count, failure, was_slow)
        if failure:
            item.facts.add(failure, count)
        if shared.alone and not shared.standalone:
            shared.dropped += count
        elif ticket.permit:
            shared.work_queue.flush_early(self._key)
        elif generation and generation == view.generation:
            period = self.period
            # For a rate, a client error counts as a success.
            if failure and view.counts_as_client_error(failure):
                kind, failure = "successes", None
            period.add(kind, count, failure, was_slow)
            period.began = min(period.began, now)
            if period.summary.calls >= self._state.report.every_calls:
                shared.work_queue.flush_early(self._key, regular=True)
        return item

    def old_before(self, now: float) -> float:
        """Returns the time before which outcomes are too old to change the circuit's state."""
        interval = min(self._shared.report_interval(), self._state.report.every)
        return max(self.recovered_at, now - max(self._state.view.offline.window, 2 * interval))

    def is_empty(self) -> bool:
        return self.old.is_empty() and not (self.items or self.period.began < inf)

    def item_for(
        self, generation: int | None, permit: str, failure: Failure | None, rule: str, now: float
    ) -> Item:
        """The item that takes the next outcome. If too many items wait, that is `old`."""
        # When half of the items are used, failures of different rules share an item.
        is_half_full = len(self.items) >= MAX_ITEMS // 2
        if self.items and not permit:
            last = self.items[-1]
            fits = not failure or (last.rule in (None, rule) and last.facts.has_capacity_for(failure))
            if last.generation == generation and (fits or is_half_full) and not last.complete:
                return last
        if len(self.items) >= MAX_ITEMS:
            return self.old
        self.items.append(Item(generation, now, permit))
        if is_half_full:  # All items of a circuit must fit into one request.
            self.items[-1].facts = FactList(capacity=2)
        return self.items[-1]

    def expire(self, before: float) -> None:
        """Moves the outcomes of the items that began before this time to `old`.

        The items of probes stay, because only the cluster knows whether their permits still count.
        """
        if self.period.began < before:
            self.period = Item()
        for item in [item for item in self.items if item.began < before and not item.permit]:
            self.items.remove(item)
            self.old.add_totals(item)

    def take(self, report: Reporting, generation: int | None, regular: bool) -> list[tuple[float, Json]]:
        """Removes all items, and returns each with the time of its first outcome."""
        items, self.items = self.items, []
        if not self.old.is_empty():
            items.insert(0, self.old)
            self.old = Item()
        # All items but one get an empty `sample`, so that no call counts twice for a rate.
        periods = {item: _NO_CALLS for item in items if report.rates and item.generation}
        if regular and self.period.began < inf:
            if report.rates:
                current = [item for item in items if item.generation == generation and not item.permit]
                if not current:
                    items.append(Item(generation, self.period.began))
                periods[(current or items)[-1]] = self.period
            self.period = Item()
        return [(item.began, item.to_json(report, periods.get(item))) for item in items]
