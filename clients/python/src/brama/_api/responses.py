"""Decides whether a returned value, such as an HTTP response, is a success or a failure.

Guarded functions and the HTTP adapters share this code, so that they judge a response alike.
"""

from collections.abc import Callable, Mapping

from .._outcome.client_errors import is_client_error
from .._outcome.facts import retry_ms_of
from .._outcome.failure import is_failure_status, is_rejection_by_proxy, parse_retry_after
from .._outcome.results import Head, shape_of
from .._outcome.unseen import READ_IT, RUN_IT
from .._outcome.verdict import Facts, describe
from .attempt import Attempt
from .observed import observe, unread_body
from .streams import Stream


def end_with_result(attempt: Attempt, result: object, can_observe: bool = True) -> None:
    """Ends the call now, or with the body or stream that the caller will read from `result`."""
    shape, gate, source = shape_of(type(result)), attempt.gate, None
    if head := shape.head_of(result):
        judge(attempt, head)
        source = unread_body(result)
    elif shape.is_unrun_query(result):
        gate.shared.unseen.warn(shape.kind, gate, RUN_IT)
        attempt.end_unrun()
    elif shape.stream in ("open", "manager"):
        source = result
    if (
        source is not None
        and can_observe
        and not attempt.ended
        and observe(stream := Stream(attempt), source)
    ):
        if shape.stream == "manager":
            stream.pause()
        else:
            attempt.timeout, attempt.first_item_limit = None, attempt.stream_timeout or 0
            stream.hand_over()
        return
    if shape.stream:
        gate.shared.unseen.warn(shape.kind, gate, READ_IT)
    attempt.succeed()


def judge(attempt: Attempt, head: Head, is_failure: Callable[[int], bool] = is_failure_status) -> None:
    """Ends the call if its response is a failure. `is_failure` can be the program's own rule."""
    status, headers = head
    if is_rejection_by_proxy(status, headers):
        attempt.end("ignored")
    elif is_failure(status):
        _fail(attempt, head, parse_retry_after(headers), is_stated=True)
    elif 400 <= status < 500 and is_failure is is_failure_status:
        if status == 403 and _is_throttled(attempt, headers):
            _fail(attempt, head, None)
        elif attempt.gate.state.view.has_own_rule(str(status)):
            _fail(attempt, head, parse_retry_after(headers))
        else:
            attempt.client_error = status


def _is_throttled(attempt: Attempt, headers: Mapping[str, str]) -> bool:
    """Only an adaptive circuit can tell such a 403 from an outage."""
    return attempt.gate.state.report.load and "Retry-After" in headers and retry_ms_of(headers) is not None


def _fail(attempt: Attempt, head: Head, retry_after: float | None, is_stated: bool = False) -> None:
    status, headers = head
    failure = describe(f"HTTP status {status}", str(status), retry_after)
    facts = Facts(status, retry_after_ms=retry_ms_of(headers))
    # Its facts would spare a client error that the program's own rule has made a failure.
    counts = is_stated and (status in (401, 403) or not attempt.gate.state.report.load)
    if 100 <= status < 600 and not (counts and is_client_error(facts)):
        failure.facts = facts
    attempt.end("failures", failure)
