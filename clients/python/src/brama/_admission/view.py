"""What the cluster tells this client to do with a circuit.

See "Gates and views" in docs/internals/protocol.md. Durations are in seconds, and times are those
of the client's clock. A time that never comes, and a threshold that is off, are infinity.
"""

import re
from copy import copy
from math import inf

from .._base.wire import Json, seconds
from .._outcome.client_errors import is_client_error
from .._outcome.verdict import Failure
from .._policy import OFF

_STATUS = re.compile("[45][0-9][0-9]")
# The longest open period of an adaptive circuit in a client that decides alone.
_ADAPTIVE_PAUSE_MS = 3000


class Reporting:
    """When and how the cluster wants outcomes reported."""

    def __init__(self, report: Json) -> None:
        # What is reported at once: each failure, the next success, a call that becomes slow, and a
        # failure with a time to retry.
        self.failures = bool(report.get("failures"))
        self.next_success = bool(report.get("next_success"))
        self.slow_calls = bool(report.get("slow_calls"))
        self.retry_after = bool(report.get("retry_after"))
        # The share of the successes that are sampled. With None, all calls count as sampled.
        self.share = float(report["share"]) if "share" in report else None
        # Failures are sampled this many times as often.
        self.failure_factor = float(report.get("failure_factor", 0)) or 1
        # A run whose failures are on average this close counts as sampled.
        self.burst = seconds(report, "burst_ms")
        # The most seconds, and the most calls, between two regular reports.
        self.every = seconds(report, "every_ms") or inf
        self.every_calls = int(report.get("every_calls", 0)) or inf
        # What reports must state: the field `sample`, the load, and the order of the outcomes.
        self.rates = bool(report.get("rates"))
        self.load = bool(report.get("load"))
        self.order = bool(report.get("order"))
        # Whether the first item of a stream counts as a success.
        self.first_items = bool(report.get("first_items"))


class OfflineRules:
    """The rules of the offline breaker. A `rate` of 0 is off, and `open` is the open period."""

    def __init__(self, rules: Json) -> None:
        self.failures = int(rules.get("failures", 0)) or inf
        self.rate = float(rules.get("rate", 0))
        self.min_calls = int(rules.get("min_calls", 0))
        self.window = seconds(rules, "window_ms") or 10
        self.open = seconds(rules, "open_ms", inf)


class View:
    def __init__(self, view: Json, now: float) -> None:
        self.tag: str = view.get("tag", "")
        self.revision = int(view.get("revision", 0))
        self.admit: str = view.get("admit", "missing")
        self.missing = self.admit not in ("all", "none", "ask")
        self.state: str = "closed" if self.missing else view.get("state", "closed")
        self.generation = None if self.missing else int(view.get("generation", 0))
        self.reason: str | None = view.get("reason")
        # When the open period ends.
        self.retry_at = now + seconds(view, "retry_after_ms", inf)
        # The end of the mode, or 0 without one.
        self.mode_until = now + seconds(view["mode"], "remaining_ms", inf) if "mode" in view else 0
        # Marks a copy from `with_mode_of`, which is valid only while its mode lasts.
        self.only_mode = False
        # A node sends an endless ramp with a shedding, which must not apply twice.
        ramp = {} if "shedding" in view else view.get("ramp", {})
        self.ramp_from = now - seconds(ramp, "elapsed_ms")
        self.ramp_until = self.ramp_from + seconds(ramp, "total_ms")
        self.ramp_min = float(ramp.get("min", 0))
        shedding = view.get("shedding")
        # The fraction of the calls that shedding admits, or None without shedding.
        self.shed_share = float(shedding.get("share", 0)) if shedding is not None else None
        self.shed_reason: str | None = (shedding or {}).get("reason")
        rejection = view.get("rejection", {})
        # The reason that such a rejection states: that of the last failure, or else `shed_reason`.
        self.shed_failure: str | None = rejection.get("reason", self.shed_reason)
        self.shed_cause: str | None = rejection.get("cause")
        # The base time, the spacing and the longest backlog.
        self.shed_wait = seconds(rejection, "retry_after_ms")
        self.shed_spacing = seconds(rejection, "spacing_ms")
        self.max_backlog = seconds(rejection, "max_backlog_ms")
        # Whether the shedding is a stop.
        self.down = bool(rejection.get("down"))
        self.limit: Json | None = view.get("limit")
        # Whether calls can be shed, by a share or by a limit.
        self.sheds = shedding is not None or self.limit is not None
        # A call that runs for this many seconds counts as slow. 0 means that no call does.
        self.slow = seconds(view, "slow_ms")
        # How many failures in a row begin a hold, among those that count for the general rule.
        self.hold_after = int(view.get("hold_after", 0)) or inf
        classes = view.get("classes", {}).items()
        self.ignored = {name for name, rule in classes if rule.get("ignored")}
        # The rules that a user has stated. An adaptive circuit implies further ones.
        self._stated = {name for name, rule in classes if not rule.get("implied")}
        # For each rule of a class: how many of its failures in a row begin a hold.
        self.class_limits = {name: int(rule.get("hold_after", 0)) or inf for name, rule in classes}
        self.offline = OfflineRules(view.get("offline", {}))

    def with_mode_of(self, other: View) -> View:
        """A copy without a ramp or a shedding that obeys the mode of `other`, or lifts its own."""
        view, source = copy(self), other if other.mode_until else View({"admit": "all"}, 0)
        view.admit, view.state, view.reason = source.admit, source.state, source.reason
        view.retry_at, view.mode_until = source.retry_at, source.mode_until
        view.ramp_until, view.shed_share, view.limit, view.down = -inf, None, None, False
        view.sheds, view.only_mode = False, True
        return view

    def rule_of(self, error_class: str) -> str:
        """The rule that counts a class: the class itself, a range such as `5xx`, or else ""."""
        rules = self.class_limits
        if rules and error_class not in rules and _STATUS.fullmatch(error_class):
            error_class = f"{error_class[0]}xx"
        return error_class if error_class in rules else ""

    def has_own_rule(self, error_class: str) -> bool:
        """Whether a user's rule for the class, or else for its range, counts its failures."""
        names = [error_class, f"{error_class[0]}xx"] if _STATUS.fullmatch(error_class) else [error_class]
        rule = next((name for name in names if name in self._stated), None)
        return rule is not None and rule not in self.ignored

    def counts_as_client_error(self, failure: Failure) -> bool:
        """A client error opens no circuit, unless it has a `Retry-After` or a user's rule."""
        has_rule = self.has_own_rule(failure.error_class)
        return not (failure.retry_after_ms or has_rule) and is_client_error(failure.facts)

    def admitted_share(self, now: float) -> float:
        """The fraction of the calls that shedding or a ramp admits now, or 1 without either."""
        if self.shed_share is not None:
            return self.shed_share
        if now >= self.ramp_until:
            return 1
        return max(self.ramp_min, (now - self.ramp_from) / (self.ramp_until - self.ramp_from))


def offline_view(policy: Json, defaults: Json, standalone: bool = False) -> Json:
    """The view of a missing circuit, with the rules of `policy` over the cluster's `defaults`."""
    rules = {"failures": 5, "rate": 0, "min_calls": 20, "window_ms": 10_000, "open_ms": 60_000} | defaults
    # For each option of a policy, the name of the offline breaker's rule that it sets.
    own = {"max_attempts": "failures", "failure_rate_threshold": "rate", "minimum_calls": "min_calls"}
    rules |= {rule: policy[option] for option, rule in own.items() if option in policy}
    window = policy.get("window", {})
    rules["window_ms"] = window.get("ms", rules["window_ms"])
    # A window of the last N calls never has more than N.
    rules["min_calls"] = min(rules["min_calls"], window.get("calls", OFF))
    if "expiry" in policy:
        rules["open_ms"] = policy["expiry"].get("ms", inf)
    # A standalone client ignores the options that need a cluster.
    further = {} if standalone else policy
    # The offline breaker has only one count, so the lower of the two thresholds opens it.
    rules["failures"] = min(rules["failures"] or OFF, further.get("failure_count_threshold") or OFF)
    # A progressive open period grows with each opening. The offline breaker uses its first length.
    if further.get("expiry_strategy") == "progressive":
        rules["open_ms"] = further.get("initial_expiry_ms", rules["open_ms"])
    if further.get("adaptive"):
        rules["open_ms"] = min(rules["open_ms"], _ADAPTIVE_PAUSE_MS)
    # A view calls a rule's number of failures `hold_after`, and a policy calls it `max_attempts`.
    classes = {
        name: rule | {"hold_after": rule.get("max_attempts", 0)}
        for name, rule in policy.get("classes", {}).get("rules", {}).items()
    }
    return {"offline": rules, "classes": classes}
