"""Guards the requests of a `requests.Session`."""

from collections.abc import Callable
from typing import Any

import requests
from requests.adapters import BaseAdapter, HTTPAdapter

from ._circuit import Circuit
from ._errors import Rejected
from ._failure import is_failure_status, parse_retry_after


class RequestRejected(Rejected, requests.ConnectionError):
    """A rejection that handlers of `requests.ConnectionError` catch, too."""

    request: Any = None
    response = None


class Adapter(BaseAdapter):
    """Sends requests through `adapter`, if the circuit admits them. Else raises `RequestRejected`.

    `circuit` can be a function of the request. Exceptions are failures, and so are the statuses for
    which `is_failure` holds: 429, and 500 and above. Such responses are still returned.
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
        try:
            with circuit.guard() as call:
                response = self._adapter.send(request, stream, *args, **kwargs)
                if self._is_failure(status := response.status_code):
                    retry_after = parse_retry_after(response.headers.get("Retry-After"))
                    call.fail(f"HTTP status {status}", error_class=str(status), retry_after=retry_after)
                elif not stream:
                    _ = response.content  # A body that breaks off is a failure, too.
                return response
        except Rejected as rejected:
            error = RequestRejected(*rejected.args)
            error.request = request
            raise error from None

    def close(self) -> None:
        self._adapter.close()
