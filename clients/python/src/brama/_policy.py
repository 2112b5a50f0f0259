"""The options with which a circuit is registered."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal

from ._base.wire import Json
from ._errors import ConfigError

OFF = 2**32 - 1
_DURATIONS = ("_expiry", "_timeout", "_duration")
_SHARES = ("_rate_threshold", "ramp_min", "expiry_jitter")
_COUNTS = ("_attempts", "_probes", "_successes", "_failures", "_calls", "_reporters")
_CHOICES = {
    "expiry_strategy": ("fixed", "progressive"),
    "half_open_timeout_to": ("open", "closed"),
    "slow_as_failure": (False, True),
    "honor_retry_after": (False, True),
    "adaptive": (False, True),
    "window_per_client": (False, True),
}
_LOCAL_OPTIONS = ("max_attempts", "expiry", "window", "minimum_calls", "failure_rate_threshold", "classes")


@dataclass(frozen=True, kw_only=True)
class Policy:
    """The options of docs/reference/policies.md. For those that are None, the cluster's apply.

    Times are in seconds, and shares from 0 to 1. `window_calls` takes the place of `window`.
    Raises `ConfigError` for a value of the wrong kind. The cluster checks the exact limits.
    """

    max_attempts: int | Literal["off"] | None = None
    expiry: float | Literal["never"] | None = None
    expiry_strategy: Literal["fixed", "progressive"] | None = None
    initial_expiry: float | None = None
    max_expiry: float | None = None
    backoff_factor: float | None = None
    expiry_jitter: float | None = None
    half_open_max_probes: int | None = None
    half_open_successes: int | None = None
    half_open_failures: int | None = None
    half_open_timeout: float | None = None
    half_open_timeout_to: Literal["open", "closed"] | None = None
    probe_timeout: float | None = None
    window: float | None = None
    window_calls: int | None = None
    minimum_calls: int | None = None
    failure_rate_threshold: float | None = None
    failure_count_threshold: int | None = None
    slow_call_duration: float | None = None
    slow_call_rate_threshold: float | None = None
    slow_as_failure: bool | None = None
    min_reporters: int | None = None
    classes: Mapping[str, int | Literal["off", "ignored"]] | None = None
    ramp_duration: float | None = None
    ramp_min: float | None = None
    honor_retry_after: bool | None = None
    # Sheds load by the results of the whole fleet, instead of opening for all.
    adaptive: bool | None = None
    # Lets minimum_calls and a window of calls grow with the number of clients.
    window_per_client: bool | None = None

    def __post_init__(self) -> None:
        if self.window is not None and self.window_calls is not None:
            raise ConfigError("set only one of window and window_calls")
        to_json(self)


def to_json(policy: Policy) -> Json:
    return dict(_option(name, value) for name, value in vars(policy).items() if value is not None)


def _option(name: str, value: Any) -> tuple[str, object]:
    if name in _CHOICES:
        if value not in _CHOICES[name] or type(value) not in (str, bool):
            raise ConfigError(f"{name} must be one of {_CHOICES[name]}, not {value!r}")
        return name, value
    if name == "classes":
        return name, {"rules": {str(key): _class_rule(rule) for key, rule in value.items()}}
    if (name, value) == ("max_attempts", "off"):
        return name, OFF
    if (name, value) == ("expiry", "never"):
        return name, {"never": True}
    whole = name.endswith((*_COUNTS, "_count_threshold"))
    least, most = int(name.endswith(_COUNTS)), 1 if name.endswith(_SHARES) else OFF
    if type(value) not in ((int,) if whole else (int, float)) or not least <= value <= most:
        kind = "an integer" if whole else "a number"
        raise ConfigError(f"{name} must be {kind} from {least} to {most}, not {value!r}")
    if name == "window_calls":
        return "window", {"calls": value}
    ms = math.ceil(round(value * 1000, 3))
    if name in ("expiry", "window"):
        return name, {"ms": ms}
    return (f"{name}_ms", ms) if name.endswith(_DURATIONS) else (name, value)


def _class_rule(rule: object) -> Json:
    return {"ignored": True} if rule == "ignored" else dict([_option("max_attempts", rule)])


def cluster_options(policy: Json) -> list[str]:
    """The options of a policy that only a cluster applies, with their names in `Policy`."""
    names = [name.removesuffix("_ms") for name in policy if name not in _LOCAL_OPTIONS]
    return [*names, "window_calls"] if "calls" in policy.get("window", {}) else names
