"""The options of a program that say how the calls of a circuit count."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Literal

from ._facts import facts_of, facts_of_group, plain_facts
from ._failure import (
    TIMEOUT,
    class_of,
    is_interruption,
    is_the_callers,
    is_the_dependencys,
    members,
    plain_failure,
    text_of,
)
from ._log import log
from ._reason import class_name
from ._settings import Reasons
from ._verdict import NO_FACTS, Failure, Verdict, describe

Outcome = Literal["success", "failure", "ignored", "rejected"]
Matcher = Callable[[Exception], bool]
# Gives a reason or a class. None stands for the client's own.
Namer = Callable[[Exception], str | None]
# In a group of exceptions, the first of these decides.
_WEIGHTS = ("failures", "successes", "ignored")


@dataclass(frozen=True, kw_only=True)
class Rules:
    """See `Client` and `Client.circuit`. The methods raise nothing, whatever a function does."""

    exclude: Matcher | None = None
    ignore: Matcher | None = None
    reason: Namer | None = None
    classify: Namer | None = None
    reasons: Reasons = "text"
    timeout: float | None = None
    drop_limit: float | None = None
    on_call: Callable[[Any, Outcome, float], object] | None = None

    def classify_error(
        self, error: BaseException, duration: float, works: bool, in_block: bool = False
    ) -> Verdict:
        """How a call counts that has raised `error` after `duration` seconds.

        `works` says that another call of the circuit has succeeded in that time.
        Of the errors of a caller's `with` block, only those count that are known as a dependency's.
        """
        if not (self.reason or self.classify or in_block) and self.reasons == "text":
            try:
                if failure := plain_failure(error):
                    failure.facts = plain_facts(error, failure.error_class)
            except Exception:
                failure = None
            if failure:
                return ((self.ignore or self.exclude) and self._filter(error)) or ("failures", failure)
        if is_interruption(error) and not members(error):
            return self.classify_abandoned(duration)
        with suppress(Exception):
            if is_the_callers(error, works):
                return "ignored", None
        if isinstance(error, Exception) and (verdict := self._filter(error)):
            return verdict
        if verdicts := [self.classify_error(member, duration, works, in_block) for member in members(error)]:
            return self._classify_group(error, verdicts)
        failure = self._failure_of(error, in_block)
        return ("failures", failure) if failure else ("ignored", None)

    def classify_abandoned(self, duration: float) -> Verdict:
        if self.drop_limit is None or duration < self.drop_limit:
            return "ignored", None
        return "failures", self.failure(f"abandoned after {duration:.3f} s", TIMEOUT)

    def failure(self, text: str, error_class: str, retry_after: float | None = None) -> Failure:
        """A failure that has no exception."""
        return describe(
            text if self.reasons == "text" else error_class or "failure", error_class, retry_after
        )

    def _classify_group(self, group: BaseException, verdicts: list[Verdict]) -> Verdict:
        """The first failure gives the class and the reason. All failures give the facts."""
        kind, failure = min(verdicts, key=lambda verdict: _WEIGHTS.index(verdict[0]))
        if failure and failure.types:
            failure.types += (type(group).__name__,)
        if failure and (failure.types or not self.classify):  # A chosen class has no `types`.
            failure.facts = facts_of_group(member.facts for _, member in verdicts if member)
        return kind, failure

    def _filter(self, error: BaseException) -> Verdict | None:
        if _ask(self.ignore, error, "ignore"):
            return "ignored", None
        return ("successes", None) if _ask(self.exclude, error, "exclude") else None

    def _failure_of(self, error: BaseException, in_block: bool) -> Failure | None:
        name = text = error_class = type(error).__name__
        retry_after, named, counts = None, "", not in_block
        with suppress(Exception):
            named = str(_ask(self.classify, error, "classify") or "")
        with suppress(Exception):
            error_class, retry_after = class_of(error)
            counts = counts or is_the_dependencys(error)
        if not (counts or named):
            return None
        facts = NO_FACTS if named else facts_of(error, error_class, with_codes=self.reasons == "text")
        with suppress(Exception):
            if (chosen := _ask(self.reason, error, "reason", instead=text)) is not None:
                text = str(chosen)
            elif self.reasons == "text":
                text = text_of(error, facts)
        failure = describe(text, named or error_class, retry_after)
        if not named:
            failure.types, failure.facts = (class_name(name),), facts
        return failure


def _ask(
    function: Callable[[Any], object] | None, error: object, name: str, instead: object = None
) -> object:
    try:
        return function(error) if function else None
    except Exception:
        log.exception("the function `%s` of a circuit failed, so the call counts without it", name)
        return instead
