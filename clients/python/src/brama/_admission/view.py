"""The view of a circuit: what the cluster tells this client to do.

The rules of a policy run in the cluster. A client gets only their result, the *view*. Its field
`admit` says what to do with a call:

- `all`: admit it, unless a ramp or shedding rejects it.
- `none`: reject it, because the circuit is open.
- `ask`: ask the cluster for permission, because the circuit is half-open.
- `missing`: decide without the cluster, which does not have this circuit.

The view also says when to report outcomes, and how to decide if the cluster becomes unreachable.

A node sends durations and no times of day, because the clocks of machines differ. For example, it
sends `none` with a `retry_after_ms` of 40,000. The client turns that into a time of its own clock,
40 s after the view's arrival.

In this module, durations are in seconds, and times are those of the client's monotonic clock. A
time that never comes, and a threshold that is turned off, are infinity.

Terms:

- A *generation* is a number that the cluster raises with each change of the circuit's state. A call
  keeps the generation in which it was admitted. Only calls of the current generation can change the
  state.
- A *mode* is an operator's order that overrules the policy, such as `forced_open`. A node has a
  *quorum* while it is in touch with a majority of the nodes. A *heard* mode comes from a node
  without a quorum, and can be out of date. The client obeys it only if it finds no node with a
  quorum.
- A *ramp* is a time after the circuit has closed, in which it admits a rising fraction of the
  calls.
- *Shedding* is how an adaptive circuit rejects calls without opening. It admits only a fraction of
  the calls, or sets a *limit* on how many run at a time.
- The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for a
  class, which ignores its failures or counts them separately. All other failures count for the
  policy's *general rule*.
- A *hold* begins when this client alone has had enough failures in a row to open the circuit. New
  calls then wait until the cluster has answered the report of these failures.
- The *offline breaker* is an ordinary circuit breaker in this process. It decides about calls while
  the cluster cannot. It also decides during a *suspension*, which is the cluster's order that this
  client alone rejects its calls, because only they fail.
- A call is *sampled* if the client has chosen it at random for a report at once. A large fleet
  cannot report every call at once, so the cluster counts its consecutive failures only among the
  sampled calls.
- A *regular* report sends the waiting outcomes to the cluster, about once a second. An *early*
  report goes at once, because an outcome can change a decision.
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
        # Whether each failure is reported at once.
        self.failures = bool(report.get("failures"))
        # Whether the first success after this view is reported at once.
        self.next_success = bool(report.get("next_success"))
        # Whether a call is reported at once when it becomes slow.
        self.slow_calls = bool(report.get("slow_calls"))
        # Whether a failure is reported at once if its error says when to try again.
        self.retry_after = bool(report.get("retry_after"))
        # The fraction of the successes that are sampled. None means that the client does not
        # sample, and all calls count for consecutive failures.
        self.share = float(report["share"]) if "share" in report else None
        # Failures are sampled this many times as often.
        self.failure_factor = float(report.get("failure_factor", 0)) or 1
        # In a quick series of failures, too few might be sampled to open the circuit. So if the N
        # failures that begin a hold all come within N times this duration, they all count as
        # sampled.
        self.burst = seconds(report, "burst_ms")
        # The most seconds, and the most calls, between two regular reports.
        self.every = seconds(report, "every_ms") or inf
        self.every_calls = int(report.get("every_calls", 0)) or inf
        # Whether regular reports must state all calls since the last one, for a failure rate.
        self.rates = bool(report.get("rates"))
        # Whether reports must state the number of running calls, and the durations of calls.
        self.load = bool(report.get("load"))
        # Whether reports must state the order of the outcomes.
        self.order = bool(report.get("order"))


class OfflineRules:
    """The rules of the offline breaker.

    It opens after `failures` failures in a row. It also opens if it has seen at least `min_calls`
    calls in the last `window` seconds, and the fraction `rate` of them has failed. A `rate` of 0
    turns that rule off. The breaker stays open for `open` seconds.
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
        # A position in the cluster's log of events. Of two views, the one with the higher revision
        # is newer.
        self.revision = int(view.get("revision", 0))
        self.admit: str = view.get("admit", "missing")
        self.missing = self.admit not in ("all", "none", "ask")
        self.state: str = "closed" if self.missing else view.get("state", "closed")
        self.generation = None if self.missing else int(view.get("generation", 0))
        # Why the circuit is open. Rejections state it.
        self.reason: str | None = view.get("reason")
        # When the open period ends.
        self.retry_at = now + seconds(view, "retry_after_ms", inf)
        # The end of the mode, or 0 without one.
        self.mode_until = now + seconds(view["mode"], "remaining_ms", inf) if "mode" in view else 0
        # Whether this view is a copy that `with_mode_of` has made. Such a copy is valid only while
        # its mode lasts. After that, the offline breaker decides.
        self.only_mode = False
        # A view with `shedding` also has a ramp, but only for older clients that know no shedding.
        ramp = {} if "shedding" in view else view.get("ramp", {})
        # When the ramp began and when it ends. It always admits at least the fraction `ramp_min`.
        self.ramp_from = now - seconds(ramp, "elapsed_ms")
        self.ramp_until = self.ramp_from + seconds(ramp, "total_ms")
        self.ramp_min = float(ramp.get("min", 0))
        shedding = view.get("shedding")
        # The fraction of the calls that shedding admits, or None without shedding.
        self.shed_share = float(shedding.get("share", 0)) if shedding is not None else None
        # Why the circuit sheds calls.
        self.shed_reason: str | None = (shedding or {}).get("reason")
        # The details of a rejection by shedding or by the limit. Older nodes do not send them.
        rejection = view.get("rejection", {})
        # The reason that such a rejection states: that of the last failure, or else `shed_reason`.
        self.shed_failure: str | None = rejection.get("reason", self.shed_reason)
        # A rejected call is told to retry after about `shed_wait`. Each further one is told
        # `shed_spacing` more, so that they return one after another. When that addition exceeds
        # `max_backlog`, it begins again at 0.
        self.shed_wait = seconds(rejection, "retry_after_ms")
        self.shed_spacing = seconds(rejection, "spacing_ms")
        self.max_backlog = seconds(rejection, "max_backlog_ms")
        # Whether the dependency is down. An adaptive circuit then stays closed, but admits only a
        # trickle of calls.
        self.down = bool(rejection.get("down"))
        # The limit on running calls, as the node has sent it, or None.
        self.limit: Json | None = view.get("limit")
        # A call that runs for this many seconds counts as slow. 0 means that no call does.
        self.slow = seconds(view, "slow_ms")
        # How many failures in a row begin a hold, among those that count for the general rule.
        self.hold_after = int(view.get("hold_after", 0)) or inf
        classes = view.get("classes", {}).items()
        # The names of the rules that ignore their failures.
        self.ignored = {name for name, rule in classes if rule.get("ignored")}
        # For each rule of a class: how many of its failures in a row begin a hold.
        self.class_limits = {name: int(rule.get("hold_after", 0)) or inf for name, rule in classes}
        self.offline = OfflineRules(view.get("offline", {}))

    def with_mode_of(self, other: "View") -> "View":
        """Returns a copy of this view that obeys the mode of `other`.

        `other` comes from a node without a quorum. If it has no mode, the copy has none either. The
        copy has no ramp and no shedding.
        """
        view, source = copy(self), other if other.mode_until else View({"admit": "all"}, 0)
        view.admit, view.state, view.reason = source.admit, source.state, source.reason
        view.retry_at, view.mode_until = source.retry_at, source.mode_until
        view.ramp_until, view.shed_share, view.limit, view.down = -inf, None, None, False
        view.only_mode = True
        return view

    def rule_of(self, error_class: str) -> str:
        """The name of the rule that counts the failures of a class.

        That is the class itself, a range such as `5xx`, or "" for the general rule.
        """
        rules = self.class_limits
        if rules and error_class not in rules and _STATUS.fullmatch(error_class):
            error_class = f"{error_class[0]}xx"
        return error_class if error_class in rules else ""

    def admitted_share(self, now: float) -> float:
        """The fraction of the calls that shedding or a ramp admits now, or 1 without either."""
        if self.shed_share is not None:
            return self.shed_share
        if now >= self.ramp_until:
            return 1
        return max(self.ramp_min, (now - self.ramp_from) / (self.ramp_until - self.ramp_from))


def offline_view(policy: Json, defaults: Json, standalone: bool = False) -> Json:
    """Returns the offline breaker's rules for a circuit that the cluster does not have.

    The options of the declared `policy` come first. `defaults` are the cluster's values for the
    options that the policy does not set. The result has the form of a view from a node.
    """
    rules = {"failures": 5, "rate": 0, "min_calls": 20, "window_ms": 10_000, "open_ms": 60_000} | defaults
    # For each option of a policy, the name of the offline breaker's rule that it sets.
    own = {"max_attempts": "failures", "failure_rate_threshold": "rate", "minimum_calls": "min_calls"}
    rules |= {rule: policy[option] for option, rule in own.items() if option in policy}
    window = policy.get("window", {})
    rules["window_ms"] = window.get("ms", rules["window_ms"])
    # A window of the last N calls never has more than N. `OFF` is a number so high that it stands
    # for no limit.
    rules["min_calls"] = min(rules["min_calls"], window.get("calls", OFF))
    if "expiry" in policy:
        rules["open_ms"] = policy["expiry"].get("ms", inf)
    # A standalone client is set up to work without any cluster, as in tests. It ignores the options
    # that are read from `further`.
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
