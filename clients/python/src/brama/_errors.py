"""The exceptions of the package."""

_NOT_APPLIED = {"NOT_CONNECTED", "NO_LEADER", "NO_ROOM", "OVERLOADED", "STOPPING", "TOO_MANY_SESSIONS"}
# The log explains these causes, too.
_STATES = {
    "open": "its calls have failed, or somebody has opened it",
    "half_open": "it admits only probes",
}
# What the message of a rejection says about its cause.
_EXPLANATIONS = {
    "forced": "an operator has forced the circuit open",
    "suspended": "the cluster has suspended this client, because its calls fail",
    "ramp": "the circuit has just closed, and allows only a part of the calls",
    "hold": "the calls of this client have failed, and the cluster has not answered yet",
    "offline": "this client decides without the cluster",
    "unanswered": "the last calls of this client were cancelled after the same wait, without an answer; "
    "if they are long polls, exempt the circuit with `brama mode NAME forced_closed`",
}


class BramaError(Exception):
    """The base of all exceptions of this package."""


class ConfigError(BramaError, ValueError):
    """A setting, a name or a policy is invalid."""


class Rejected(BramaError):
    """The circuit did not admit a call, so it was not made.

    The message names the `cause`, which docs/operate/troubleshooting.md explains. `reason` is
    usually the last failure. That can come from another program, so the message leaves it out.
    `retry_after` is in seconds, or None if only an operator ends the rejections.
    """

    shedding_cause: str | None = None
    """Why the cluster sheds calls: outage, overload, quota or yielding. None for other causes."""
    # Empty if the state is the cause.
    _cause = ""
    # The cluster's explanation of a shedding or a suspension. Brama writes this text.
    _shedding: str | None = None

    def __init__(
        self, circuit: str, state: str = "open", reason: str | None = None, retry_after: float | None = None
    ) -> None:
        self.args = (circuit, state, reason, retry_after)
        self.circuit, self.state, self.reason, self.retry_after = circuit, state, reason, retry_after

    @property
    def cause(self) -> str:
        """open, half_open, forced, suspended, shedding, ramp, hold, offline or unanswered."""
        return self._cause or self.state

    def __str__(self) -> str:
        text = f"the circuit {self.circuit} ({self.cause}) rejected the call"
        why = self._shedding or _EXPLANATIONS.get(self._cause)
        return f"{text}: {why}" if why else text

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.circuit!r}, {self.state!r}, retry_after={self.retry_after!r})"


def explain(rejected: Rejected) -> tuple[str, str]:
    """The cause and its explanation for the log, without the reason."""
    cause = rejected.cause
    return cause, rejected._shedding or _EXPLANATIONS.get(cause) or _STATES.get(cause, cause)


def convert_rejection[R: Rejected](rejected: Rejected, kind: type[R]) -> R:
    """Converts a rejection to the exception type of an adapter."""
    converted = kind(*rejected.args)
    vars(converted).update(vars(rejected))
    return converted


class CallTimeout(BramaError, TimeoutError):
    """A guarded call has passed its `timeout` or its `stream_timeout`, and was cancelled."""


class ClusterError(BramaError):
    """The cluster refused a request or did not answer. A guarded call never raises this.

    `reason` is one of errors.proto, or NOT_CONNECTED. `status` is that of HTTP, or 0 without one.
    """

    def __init__(self, message: str, reason: str = "OUTCOME_UNKNOWN", status: int = 0) -> None:
        super().__init__(message)
        self.reason, self.status = reason, status

    @property
    def maybe_applied(self) -> bool:
        """Whether the request can have had its effect."""
        return self.reason not in _NOT_APPLIED and not 300 <= self.status < 500

    @property
    def temporary(self) -> bool:
        """Whether the same request can succeed later or on another node."""
        return self.maybe_applied or self.reason in _NOT_APPLIED or self.status in (401, 408, 429)
