"""Applies the rules of a program to an error.

See "Errors that are ignored" in docs/internals/protocol.md. These functions raise nothing, whatever
the program's functions do.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from .._base.log import log
from .._rules import Rules
from .client_errors import refusal_in
from .facts import facts_of_group, findings_of
from .failure import (
    TIMEOUT,
    class_of,
    is_interruption,
    is_the_callers,
    is_the_dependencys,
    members,
    text_of,
)
from .plain import plain_failure
from .reason import class_name
from .verdict import NO_FACTS, TIMED_OUT, Facts, Failure, Verdict, describe

# In a group of exceptions, the first of these decides.
_WEIGHTS = ("failures", "successes", "ignored")


def classify_error(
    rules: Rules, error: BaseException, duration: float, works: bool, in_block: bool = False
) -> Verdict:
    """How a call counts that has raised `error` after `duration` seconds.

    `works` says that another call of the circuit has succeeded in that time.
    Of the errors of a caller's `with` block, only those count that are known as a dependency's.
    """
    if not (rules.reason or rules.classify or in_block):
        try:
            if (failure := plain_failure(error)) and not failure.summary:
                facts, failure.summary = findings_of(error)
                failure.facts = TIMED_OUT if failure.error_class == TIMEOUT else facts
                failure.text = _text_of_client_error(error, failure.facts) or failure.text
        except Exception:
            failure = None
        if failure:
            if rules.reasons == "text":
                failure.summary = ""
            return ((rules.ignore or rules.exclude) and _filter(rules, error)) or ("failures", failure)
    if is_interruption(error) and not members(error):
        return classify_abandoned(rules, duration)
    with suppress(Exception):
        if is_the_callers(error, works):
            return "ignored", None
    if isinstance(error, Exception) and (verdict := _filter(rules, error)):
        return verdict
    if verdicts := [classify_error(rules, member, duration, works, in_block) for member in members(error)]:
        return _classify_group(rules, error, verdicts)
    failure = _failure_of(rules, error, in_block)
    return ("failures", failure) if failure else ("ignored", None)


def classify_abandoned(rules: Rules, duration: float) -> Verdict:
    if rules.drop_limit is None or duration < rules.drop_limit:
        return "ignored", None
    return "failures", describe(f"abandoned after {duration:.3f} s", TIMEOUT)


def _classify_group(rules: Rules, group: BaseException, verdicts: list[Verdict]) -> Verdict:
    """The first failure gives the class and the reason. All failures give the facts."""
    kind, failure = min(verdicts, key=lambda verdict: _WEIGHTS.index(verdict[0]))
    if failure and failure.types:
        failure.types += (type(group).__name__,)
    if failure and (failure.types or not rules.classify):  # A chosen class has no `types`.
        failure.facts = facts_of_group(member.facts for _, member in verdicts if member)
    return kind, failure


def _filter(rules: Rules, error: BaseException) -> Verdict | None:
    if _ask(rules.ignore, error, "ignore"):
        return "ignored", None
    return ("successes", None) if _ask(rules.exclude, error, "exclude") else None


def _failure_of(rules: Rules, error: BaseException, in_block: bool) -> Failure | None:
    name = text = error_class = type(error).__name__
    retry_after, named, counts = None, "", not in_block
    with suppress(Exception):
        named = str(_ask(rules.classify, error, "classify") or "")
    with suppress(Exception):
        error_class, retry_after = class_of(error)
        counts = counts or is_the_dependencys(error)
    if not (counts or named):
        return None
    found, summary = findings_of(error)
    found = TIMED_OUT if error_class == TIMEOUT else found
    facts = NO_FACTS if named else found
    with suppress(Exception):
        if (chosen := _ask(rules.reason, error, "reason", instead=text)) is not None:
            text, summary = str(chosen), ""
        else:
            text = _text_of_client_error(error, found) or text_of(error, facts)
    failure = describe(text, named or error_class, retry_after)
    failure.summary = "" if rules.reasons == "text" else summary
    if not named:
        failure.types, failure.facts = (class_name(name),), facts
    return failure


def _text_of_client_error(error: BaseException, facts: Facts) -> str:
    """The type and the number or SQLSTATE, if a database has refused the request. Else empty."""
    refusal, handled = refusal_in(facts), error.__context__
    # An error that is raised `from None`, or elsewhere, can still copy the handled one's text.
    if refusal is None and handled is not None and not facts.status:
        with suppress(Exception):
            if (copied := str(handled).partition("\n")[0]) and copied in str(error):
                refusal = refusal_in(findings_of(handled)[0])
    return "" if refusal is None else f"{type(error).__name__}: {refusal}".removesuffix(": ")


def _ask(
    function: Callable[[Any], object] | None, error: object, name: str, instead: object = None
) -> object:
    try:
        return function(error) if function else None
    except Exception:
        log.exception("the function `%s` of a circuit failed, so the call counts without it", name)
        return instead
