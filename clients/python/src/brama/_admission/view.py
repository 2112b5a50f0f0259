"""The view of a circuit: what the cluster tells this client to do.

The rules of a policy run in the cluster. A client gets only their result, the *view*. Its field
`admit` says what to do with a call: `all` admits it, `none` rejects it, `ask` needs the cluster's
permit, and `missing` means that the circuit is not registered. The view also says when to report
outcomes, and how to decide if the cluster becomes unreachable.

A view has durations, because the clocks of machines differ. For example, it says `none` with a
`retry_after_ms` of 40,000. The client turns that into a time of its own clock, 40 s after the
view's arrival.

Durations become seconds or times of the monotonic clock. "Never" and "off" become infinity.
fleet.proto documents each field.

Terms:

- A *generation* is a number that rises with each change of the circuit's state. A call belongs to
  the generation that has admitted it, and only calls of the current one can change the state.
- A *revision* is a position in the cluster's log of events. The view with the higher one is newer.
- A *mode* is an operator's order, such as `forced_open`. A *heard* mode comes from a node without a
  quorum, which is a node that is cut off from the majority.
- A *ramp* admits a rising share of the calls after the circuit has closed.
- *Shedding* is how an adaptive circuit rejects calls without opening: it admits only a share of
  them, or limits how many run at a time.
- The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for a
  class, which ignores its failures or counts them separately.
- A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
  enough to open the circuit.
- The *offline breaker* is a circuit breaker in this process. It decides while the cluster cannot,
  and during a suspension, in which the cluster stops this client alone.
- A *sampled* call is one of a random share that the client reports at once. In a large fleet, only
  these count for the rule about consecutive failures.
- A *standalone* client has no cluster at all.
"""

import re
from copy import copy
from math import inf

from .._base.wire import Json, seconds
from .._policy import OFF

_STATUS = re.compile("[45][0-9][0-9]")
# The longest open period of an adaptive circuit in a client that decides alone.
_ADAPTIVE_PAUSE_MS = 3000


class Reporting:
    """When and how the cluster wants outcomes reported."""

    def __init__(self, report: Json) -> None:
        # The next four say what is reported at once: each failure, the next success, each slow
        # call, and a failure with a time to retry.
        self.failures = bool(report.get("failures"))
        self.next_success = bool(report.get("next_success"))
        self.slow_calls = bool(report.get("slow_calls"))
        self.retry_after = bool(report.get("retry_after"))
        # The share of successes that are sampled. None means that the client does not sample.
        self.share = float(report["share"]) if "share" in report else None
        # Failures are sampled this many times as often.
        self.failure_factor = float(report.get("failure_factor", 0)) or 1
        # If the failures that begin a hold take at most this long each, all count as sampled.
        self.burst = seconds(report, "burst_ms")
        # The most seconds, and the most calls, between two regular reports.
        self.every = seconds(report, "every_ms") or inf
        self.every_calls = int(report.get("every_calls", 0)) or inf
        # Whether reports must state the calls for failure rates, the running calls, and the order
        # of the outcomes.
        self.rates = bool(report.get("rates"))
        self.load = bool(report.get("load"))
        self.order = bool(report.get("order"))


class OfflineRules:
    """The rules of the offline breaker.

    It opens for `open` seconds after `failures` in a row. It also opens if a share of `rate` fails
    among at least `min_calls` in `window` seconds.
    """

    def __init__(self, rules: Json) -> None:
        self.failures = int(rules.get("failures", 0)) or inf
        self.rate = float(rules.get("rate", 0))
        self.min_calls = int(rules.get("min_calls", 0))
        self.window = seconds(rules, "window_ms") or 10
        self.open = seconds(rules, "open_ms", inf)


class View:
    def __init__(self, view: Json, now: float) -> None:
        # Identifies the content, so that a node need not send an unchanged view again.
        self.tag: str = view.get("tag", "")
        self.revision = int(view.get("revision", 0))
        self.admit: str = view.get("admit", "missing")
        self.missing = self.admit not in ("all", "none", "ask")
        self.state: str = "closed" if self.missing else view.get("state", "closed")
        self.generation = None if self.missing else int(view.get("generation", 0))
        self.reason: str | None = view.get("reason")
        self.retry_at = now + seconds(view, "retry_after_ms", inf)
        # The end of the mode, or 0 without one.
        self.mode_until = now + seconds(view["mode"], "remaining_ms", inf) if "mode" in view else 0
        # Whether `with_mode_of` has made this view. It then says nothing about the time after the
        # mode.
        self.only_mode = False
        # A view with `shedding` also has a ramp, but only for older clients that know no shedding.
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
        # Whether the fleet is stopped, so that only a trickle of calls passes.
        self.down = bool(rejection.get("down"))
        self.limit: Json | None = view.get("limit")
        self.slow = seconds(view, "slow_ms")
        # The failures in a row that begin a hold. `class_limits` has the same for each class.
        self.hold_after = int(view.get("hold_after", 0)) or inf
        classes = view.get("classes", {}).items()
        self.ignored = {name for name, rule in classes if rule.get("ignored")}
        self.class_limits = {name: int(rule.get("hold_after", 0)) or inf for name, rule in classes}
        self.offline = OfflineRules(view.get("offline", {}))

    def with_mode_of(self, other: "View") -> "View":
        """A copy of this view with the heard mode of `other`, or with no mode if that has none."""
        view, source = copy(self), other if other.mode_until else View({"admit": "all"}, 0)
        view.admit, view.state, view.reason = source.admit, source.state, source.reason
        view.retry_at, view.mode_until = source.retry_at, source.mode_until
        view.ramp_until, view.shed_share, view.limit, view.down = -inf, None, None, False
        view.only_mode = True
        return view

    def rule_of(self, error_class: str) -> str:
        """The name of the rule for a class: the class itself, a range such as `5xx`, or ""."""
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
