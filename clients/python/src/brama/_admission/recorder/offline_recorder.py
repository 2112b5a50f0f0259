"""Applies outcomes to the offline breaker, which decides while the cluster cannot.

See "Offline breaker" in docs/internals/protocol.md. Needs the client's lock.
"""

from ..._outcome.verdict import Failure
from ..offline_breaker import OfflineBreaker
from ..state import State
from ..view import OfflineRules
from .report_buffer import ReportBuffer


def end_probe(
    state: State, buffer: ReportBuffer, breaker: OfflineBreaker, failure: Failure | None, now: float
) -> None:
    """Closes the breaker after its probe has succeeded, or else opens it again."""
    rules = state.view.offline
    if failure:
        until = state.shadow_breaker.retry_at(rules, now) if breaker.inherited else now + rules.open
        breaker.enter("open", failure.reason, until)
    else:
        breaker.enter("closed")
        state.runs.clear()
        state.suspended, buffer.recovered_at = False, now


def count_for_rate(breaker: OfflineBreaker, rules: OfflineRules, failure: Failure | None, now: float) -> None:
    """Opens a closed breaker if this call takes its failure rate to the threshold."""
    if breaker.state == "closed":
        breaker.window.add(1, bool(failure), rules, now)
        if breaker.window.reaches(rules):
            breaker.enter("open", failure.reason if failure else "too many calls fail", now + rules.open)
