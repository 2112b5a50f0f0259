"""How a call counts: its kind, and for a failure its class, reason and facts."""

from collections.abc import Callable
from typing import Literal, NamedTuple

from .._base.wire import Json, encode
from .reason import READ_CHARACTERS, bounded, class_name, reason_of, without_documents, without_redis_command

Kind = Literal["successes", "failures", "slow", "ignored", "rejected"]
MAX_RETRY_SECONDS = 30 * 86_400
MAX_TYPE_NAMES = 16
# The facts of one item have at most this size, so that all items of a circuit fit into a request.
MAX_FACTS_BYTES = 6000


class Facts(NamedTuple):
    """What the dependency has said with a failure. The fields are those of a report."""

    status: int = 0
    codes: tuple[str, ...] = ()
    sqlstate: str = ""
    types: tuple[str, ...] = ()
    number: int = 0
    timeout: bool = False
    network: bool = False
    fatal: bool = False
    retry_after_ms: int | None = None
    members: tuple[Facts, ...] = ()

    def key(self) -> object:
        """A key that is equal for facts that differ only in the lengths of their times to retry."""
        return self[:-2], self.retry_after_ms is None, tuple(map(Facts.key, self.members))

    def size(self) -> int:
        return len(encode(self.to_json()))

    def to_json(self) -> Json:
        if self.members:
            return {"members": [member.to_json() for member in self.members]}
        return {name: value for name, value in self._asdict().items() if value != self._field_defaults[name]}


NO_FACTS, TIMED_OUT = Facts(), Facts(timeout=True)


class Failure:
    """A failed call, as the fleet sees it.

    Of many failures, only the last is reported. So `text` keeps its secrets until it is read by
    `cleaned_text`. It is a short copy: an exception can change, and its traceback keeps frames.
    """

    __slots__ = ("duration", "error_class", "facts", "retry_after_ms", "summary", "text", "types")

    def __init__(
        self, text: str, error_class: str, retry_after_ms: int | None, types: tuple[str, ...] = ()
    ) -> None:
        self.text, self.error_class, self.retry_after_ms = text, error_class, retry_after_ms
        # What the fleet gets in place of the text, or a function that makes it. It can be empty.
        self.summary: str | Callable[[], str] = ""
        # The names of types that replace the class, if the circuit has a rule for them.
        self.types = types
        self.facts = TIMED_OUT if error_class == "timeout" else NO_FACTS
        # The seconds for which the call ran, or None for a broken stream. Set when it is counted.
        self.duration: float | None = 0.0

    @property
    def reason(self) -> str:
        # A summary has no secret, and cleaning would take a type such as `BadToken` for a label.
        return bounded(self.summary() if callable(self.summary) else self.summary) or self.cleaned_text

    @property
    def cleaned_text(self) -> str:
        return reason_of(without_documents(without_redis_command(self.text)))


Verdict = tuple[Kind, Failure | None]


def describe(text: str, error_class: str = "", retry_after: float | None = None) -> Failure:
    """A failure whose text the fleet gets."""
    ms = round(min(retry_after, MAX_RETRY_SECONDS) * 1000) if retry_after and retry_after > 0 else None
    return Failure(text.lstrip(" \t\r\n")[:READ_CHARACTERS], class_name(error_class), ms)
