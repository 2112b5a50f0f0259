"""Guards the requests of a `requests.Session`."""

from collections.abc import Callable, Iterator
from typing import Any, cast
from weakref import ref

import requests
from requests.adapters import BaseAdapter, HTTPAdapter

from ._api.adapters import Upload, classify_headers
from ._api.attempt import Attempt
from ._api.observed import observe, unread_body
from ._api.parts import Owner, run_part
from ._api.redirects import admit_after_redirect, note_redirect
from ._api.streams import Stream
from ._circuit import Circuit
from ._errors import Rejected, convert_rejection
from ._outcome.failure import is_failure_status


class RequestRejected(Rejected, requests.ConnectionError):
    """A rejection that handlers of `requests.ConnectionError` catch, too."""

    request: Any = None
    response = None


class Adapter(BaseAdapter):
    """Sends requests through `adapter`, if the circuit admits them. Else raises `RequestRejected`.

    `circuit` can be a function of the request. Exceptions are failures, and so are the statuses for
    which `is_failure` holds: 429, and 500 and above. Such responses are still returned. Other calls
    end with the body of the response. With `stream=True`, that body is a stream.

    Without `is_failure`, a 403 with `Retry-After` is also a failure of an adaptive circuit.
    """

    def __init__(
        self,
        circuit: Circuit | Callable[[requests.PreparedRequest], Circuit],
        adapter: BaseAdapter | None = None,
        *,
        is_failure: Callable[[int], bool] = is_failure_status,
    ) -> None:
        super().__init__()
        self._circuit, self._adapter, self._is_failure = circuit, adapter or HTTPAdapter(), is_failure

    def send(
        self, request: requests.PreparedRequest, stream: bool = False, *args: Any, **kwargs: Any
    ) -> requests.Response:
        circuit = self._circuit if isinstance(self._circuit, Circuit) else self._circuit(request)
        attempt, body = Attempt(circuit), request.body
        try:
            if not (admit_after_redirect(attempt, request.url) or attempt.admit_at_once()):
                attempt.wait()
            if hasattr(body, "read") or isinstance(body, Iterator):
                request.body = cast(Any, Upload(attempt, body))
            if reader := Stream(attempt) if stream else None:
                reader.resume(awaits=False)
            response: requests.Response = run_part(
                attempt, lambda: self._adapter.send(request, stream, *args, **kwargs)
            )
        except Rejected as rejected:
            error = convert_rejection(rejected, RequestRejected)
            error.request = request
            raise error from None
        finally:
            request.body = body
        owner = reader or Owner(attempt, "successes")
        # Authentication repeats a request through this.
        response.connection = cast(Any, self)
        classify_headers(attempt, request, response, self._is_failure)
        note_redirect(attempt, request.url, response)
        if reader and not attempt.ended and (unread := unread_body(response)) and observe(reader, unread):
            attempt.timeout = None  # It has limited the request, and must not cut a flowing body.
            reader.hand_over()
        elif stream or response._content is not False:
            attempt.succeed()
        elif not attempt.ended:
            _end_with_the_body(owner, response)
        return response

    def close(self) -> None:
        self._adapter.close()


def _end_with_the_body(owner: Owner, response: requests.Response) -> None:
    """The session reads the body after it has measured `elapsed`, through `iter_content`."""
    weak = ref(response)

    def iter_content(*args: Any, **kwargs: Any) -> Iterator[Any]:
        target = cast(requests.Response, weak())
        vars(target).pop("iter_content", None)
        chunks = target.iter_content(*args, **kwargs)
        while (chunk := run_part(owner.attempt, lambda: next(chunks, None))) is not None:
            owner.attempt.note_delivery()
            yield chunk
        owner.attempt.succeed()

    vars(response)["iter_content"] = iter_content
