"""Sums up outcomes into items, the entries of a report.

See "Items" and "Sampling" in docs/internals/protocol.md. The `order` of an item is run-length
encoded: each number is 4 times the length of a run, plus 1 for failures or 2 for slow calls.
"""

import re
from collections import defaultdict
from collections.abc import Mapping
from itertools import islice
from math import inf

from .._base.wire import Json
from .._outcome.verdict import Failure, Kind
from .fact_list import FactList
from .view import Reporting

KINDS: tuple[Kind, ...] = ("failures", "successes", "slow", "ignored", "rejected")
_RUNS = ("leading_successes", "leading_failures", "longest_failures", "trailing_failures")
_ZEROS: dict[str, int] = dict.fromkeys((*KINDS, *_RUNS), 0)
_MAX_COUNT = 1_000_000_000
_MAX_CLASSES = _MAX_STATUSES = 16
# A longer order is left out of the report. The cluster then estimates it.
_MAX_RUNS = 256
# The codes for a success and a failure, in an order and in the bytes that `Tally.extend` takes.
SUCCEEDED, FAILED = 0, 1
_RUN_CODES = {"successes": SUCCEEDED, "failures": FAILED, "slow": 2}
_RUN = re.compile(b"\0+|\1+")


def total_successes(summary: Mapping[str, int], streams: Mapping[str, int]) -> int:
    """In the totals, a stream counts at its end, and not with its first item."""
    return summary.get("successes", 0) - streams.get("first_items", 0) + streams.get("completed", 0)


def _nonzero(counts: dict[str, int]) -> dict[str, int]:
    return {name: count if count < _MAX_COUNT else _MAX_COUNT for name, count in counts.items() if count}


class Tally:
    """Sums up a sequence of calls: their counts, their failures by class, and their order."""

    def __init__(self) -> None:
        self.counts = _ZEROS.copy()
        self.classes: dict[str, int] = {}
        self.order: list[int] = []
        # Whether some calls were added without their order, so that no order can be reported.
        self.lacks_order = False
        # The successes, failures and slow calls. Ignored and rejected calls are not among them.
        self.calls = 0

    def add(self, kind: Kind, count: int = 1, error_class: str = "") -> None:
        if not count:
            return
        counts = self.counts
        counts[kind] += count
        if kind == "successes":
            counts["trailing_failures"] = 0
            counts["leading_successes"] += 0 if counts["failures"] else count
        elif kind == "failures":
            counts["trailing_failures"] += count
            counts["longest_failures"] = max(counts["longest_failures"], counts["trailing_failures"])
            counts["leading_failures"] += 0 if counts["successes"] else count
            self._count_class(error_class, count)
        if (code := _RUN_CODES.get(kind)) is not None:
            self.calls += count
            self._extend_order(code, count)

    def extend(self, calls: bytes, error_class: str, with_order: bool) -> None:
        """Adds calls that are `SUCCEEDED` or `FAILED`. All failures have `error_class`."""
        counts, size, failures = self.counts, len(calls), calls.count(FAILED)
        # The first run of failures continues the one with which this tally has ended.
        runs = calls.split(b"\0")
        if not counts["failures"]:
            counts["leading_successes"] += size - len(calls.lstrip(b"\0"))
        if not counts["successes"]:
            counts["leading_failures"] += len(runs[0])
        first = counts["trailing_failures"] + len(runs[0])
        counts["longest_failures"] = max(counts["longest_failures"], first, *map(len, runs))
        counts["trailing_failures"] = len(runs[-1]) if failures < size else first
        counts["failures"] += failures
        counts["successes"] += size - failures
        self.calls += size
        self._count_class(error_class, failures)
        self.lacks_order |= not with_order or len(self.order) > _MAX_RUNS
        if not self.lacks_order:
            for run in islice(_RUN.finditer(calls), _MAX_RUNS + 1):
                self._extend_order(calls[run.start()], run.end() - run.start())

    def add_totals(self, other: Tally) -> None:
        """Adds the counts and the classes of other calls, but not their order."""
        for kind in KINDS:
            self.add(kind, other.counts[kind])
        for error_class, count in other.classes.items():
            self._count_class(error_class, count)

    def _count_class(self, error_class: str, count: int) -> None:
        if count and error_class and (error_class in self.classes or len(self.classes) < _MAX_CLASSES):
            self.classes[error_class] = self.classes.get(error_class, 0) + count

    def _extend_order(self, code: int, count: int) -> None:
        if self.order and self.order[-1] % 4 == code:
            self.order[-1] += 4 * count
        elif len(self.order) <= _MAX_RUNS:
            self.order.append(4 * count + code)

    def to_json(self, sample: Tally | None, with_order: bool) -> Json:
        """Returns the fields of an item. `sample` has the calls for the field of that name."""
        fields: Json = {"summary": _nonzero(self.counts), "classes": self.classes}
        if sample:
            failures, slow = sample.counts["failures"], sample.counts["slow"]
            fields["sample"] = _nonzero({"calls": sample.calls, "failures": failures, "slow": slow})
        # The order describes the period if the item has one, and else the item's own calls.
        ordered = sample or self
        fits = len(ordered.order) <= _MAX_RUNS and ordered.calls < 2**30
        if with_order and fits and not ordered.lacks_order:
            fields["order"] = ordered.order
        return fields


class Item:
    """One entry of a report. `generation` is None for calls before the first view."""

    def __init__(self, generation: int | None = 0, began: float = inf, permit: str = "") -> None:
        self.generation, self.began, self.permit = generation, began, permit
        # `summary` has all outcomes, but counts a slow call only as slow. `results` has the
        # successes and failures, slow or not. `sampled` has only the sampled calls.
        self.summary, self.results, self.sampled = Tally(), Tally(), Tally()
        self.facts = FactList()
        # The successes with a status from 400 to 499, by that status.
        self.client_errors: dict[int, int] = {}
        # The counters `first_items`, `completed` and `broken`.
        self.streams: dict[str, int] = defaultdict(int)
        # Whether the item has a slow call, or the end of one. Only then is `results` reported.
        self.has_slow = False
        # Whether the item takes no further outcome. A probe has an item of its own.
        self.complete = bool(permit)
        self.failure: Failure | None = None
        # The rule that counts the failures, as `View.rule_of` names it. None before the first.
        self.rule: str | None = None

    def add(self, kind: Kind, count: int = 1, failure: Failure | None = None, was_slow: bool = False) -> None:
        """Counts outcomes. `was_slow` says that the call was counted as slow before it ended."""
        error_class = failure.error_class if failure else ""
        if not was_slow:
            self.summary.add(kind, count, error_class)
        if kind in ("successes", "failures"):
            self.results.add(kind, count, error_class)
        self.has_slow |= was_slow or kind == "slow"
        self.failure = failure or self.failure

    def is_empty(self) -> bool:
        return not (self.summary.counts != _ZEROS or self.has_slow or self.streams)

    def add_totals(self, other: Item) -> None:
        """Keeps classes and facts too, so that the totals can tell client errors from failures."""
        self.summary.add_totals(other.summary)
        self.results.add_totals(other.results)
        self.facts.extend(other.facts)
        self.add_client_errors(other.client_errors)
        for name, count in other.streams.items():
            self.streams[name] += count
        self.has_slow |= other.has_slow
        self.failure = other.failure or self.failure

    def add_client_errors(self, counts: Mapping[int, int]) -> None:
        known = self.client_errors
        for status, count in counts.items():
            if status in known or len(known) < _MAX_STATUSES:
                known[status] = min(known.get(status, 0) + count, _MAX_COUNT)

    def to_json(self, report: Reporting, period: Item | None) -> Json:
        """`report` says which fields the cluster wants. `period` has the calls for `sample`."""
        item = self.summary.to_json(period.summary if period else None, report.order)
        if self.has_slow or (period and period.has_slow):
            item["results"] = self.results.to_json(period.results if period else None, report.order)
        # Without sampling, `consecutive` would repeat the summary.
        if self.generation != 0 and (report.share is not None or self.sampled.calls != self.results.calls):
            item["consecutive"] = _nonzero(self.sampled.counts)
        if self.generation is not None:
            item["generation"] = self.generation
        if self.permit:
            item["permit_id"] = self.permit
        if facts := self.facts.to_json(report.load):
            item["facts"] = facts
        if self.client_errors:
            item["client_errors"] = {str(status): count for status, count in self.client_errors.items()}
        if self.streams:
            item["streams"] = self.streams
        if self.failure:
            item |= {"reason": self.failure.reason, "retry_after_ms": self.failure.retry_after_ms}
        return item
