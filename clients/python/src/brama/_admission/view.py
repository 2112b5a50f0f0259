"""What a node says about a circuit. fleet.proto documents the fields.

Durations become seconds or times of the monotonic clock. "Never" and "off" become infinity.
"""

import re
from copy import copy
from math import inf

from .._base.wire import Json, seconds
from .._policy import OFF

_STATUS = re.compile("[45][0-9][0-9]")
_ADAPTIVE_PAUSE_MS = 3000


class Reporting:
    def __init__(self, report: Json) -> None:
        self.failures = bool(report.get("failures"))
        self.next_success = bool(report.get("next_success"))
        self.slow_calls = bool(report.get("slow_calls"))
        self.retry_after = bool(report.get("retry_after"))
        self.share = float(report["share"]) if "share" in report else None
        self.failure_factor = float(report.get("failure_factor", 0)) or 1
        self.burst = seconds(report, "burst_ms")
        self.every = seconds(report, "every_ms") or inf
        self.every_calls = int(report.get("every_calls", 0)) or inf
        self.rates = bool(report.get("rates"))
        self.load = bool(report.get("load"))
        self.order = bool(report.get("order"))


class OfflineRules:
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
        self.retry_at = now + seconds(view, "retry_after_ms", inf)
        self.mode_until = now + seconds(view["mode"], "remaining_ms", inf) if "mode" in view else 0
        # Whether the view says nothing about the time after the mode; see `with_mode_of`.
        self.only_mode = False
        # With `shedding`, a ramp says the same to older clients.
        ramp = {} if "shedding" in view else view.get("ramp", {})
        self.ramp_from = now - seconds(ramp, "elapsed_ms")
        self.ramp_until = self.ramp_from + seconds(ramp, "total_ms")
        self.ramp_min = float(ramp.get("min", 0))
        shedding = view.get("shedding")
        self.shed_share = float(shedding.get("share", 0)) if shedding is not None else None
        self.shed_reason: str | None = (shedding or {}).get("reason")
        # The details of a rejection by shedding or by the limit. Older nodes do not send them.
        rejection = view.get("rejection", {})
        self.shed_failure: str | None = rejection.get("reason", self.shed_reason)
        self.shed_wait = seconds(rejection, "retry_after_ms")
        self.shed_spacing = seconds(rejection, "spacing_ms")
        self.max_backlog = seconds(rejection, "max_backlog_ms")
        self.down = bool(rejection.get("down"))
        self.limit: Json | None = view.get("limit")
        self.slow = seconds(view, "slow_ms")
        self.hold_after = int(view.get("hold_after", 0)) or inf
        classes = view.get("classes", {}).items()
        self.ignored = {name for name, rule in classes if rule.get("ignored")}
        self.class_limits = {name: int(rule.get("hold_after", 0)) or inf for name, rule in classes}
        self.offline = OfflineRules(view.get("offline", {}))

    def with_mode_of(self, other: "View") -> "View":
        """This view with the mode of one that has no quorum, or with its absence."""
        view, source = copy(self), other if other.mode_until else View({"admit": "all"}, 0)
        view.admit, view.state, view.reason = source.admit, source.state, source.reason
        view.retry_at, view.mode_until = source.retry_at, source.mode_until
        view.ramp_until, view.shed_share, view.limit, view.down = -inf, None, None, False
        view.only_mode = True
        return view

    def rule_of(self, error_class: str) -> str:
        """The entry of `classes` that applies: the exact name, or its range. Empty for none."""
        rules = self.class_limits
        if rules and error_class not in rules and _STATUS.fullmatch(error_class):
            error_class = f"{error_class[0]}xx"
        return error_class if error_class in rules else ""

    def admitted_share(self, now: float) -> float:
        if self.shed_share is not None:
            return self.shed_share
        if now >= self.ramp_until:
            return 1
        return max(self.ramp_min, (now - self.ramp_from) / (self.ramp_until - self.ramp_from))


def offline_view(policy: Json, defaults: Json, standalone: bool = False) -> Json:
    """The rules of a circuit that the cluster does not have: its policy over `defaults`."""
    rules = {"failures": 5, "rate": 0, "min_calls": 20, "window_ms": 10_000, "open_ms": 60_000} | defaults
    own = {"max_attempts": "failures", "failure_rate_threshold": "rate", "minimum_calls": "min_calls"}
    rules |= {rule: policy[option] for option, rule in own.items() if option in policy}
    window = policy.get("window", {})
    rules["window_ms"] = window.get("ms", rules["window_ms"])
    rules["min_calls"] = min(rules["min_calls"], window.get("calls", OFF))
    if "expiry" in policy:
        rules["open_ms"] = policy["expiry"].get("ms", inf)
    further = {} if standalone else policy  # A standalone client ignores these options.
    rules["failures"] = min(rules["failures"] or OFF, further.get("failure_count_threshold") or OFF)
    if further.get("expiry_strategy") == "progressive":
        rules["open_ms"] = further.get("initial_expiry_ms", rules["open_ms"])
    if further.get("adaptive"):
        rules["open_ms"] = min(rules["open_ms"], _ADAPTIVE_PAUSE_MS)
    classes = {
        name: rule | {"hold_after": rule.get("max_attempts", 0)}
        for name, rule in policy.get("classes", {}).get("rules", {}).items()
    }
    return {"offline": rules, "classes": classes}
