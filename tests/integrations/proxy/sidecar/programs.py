"""The page's calls with curl, PHP and Ruby."""

import json
import re

from .page import command_of, example, relocate
from .proxy import Proxy
from .stage import Stage, run
from .upstream import Request, Response, json_response, unavailable


def bank(request: Request) -> Response:
    if (request.method, request.target, request.body) != ("POST", "/v1/charges", b"amount=500"):
        return json_response(404, {})
    return json_response(200, {"id": "ch_1"})


def check(stage: Stage) -> None:
    for scope, tls, flags in [("plain", False, []), ("tls", True, ["--upstream-ca", stage.upstream_ca])]:
        upstream = stage.upstream(bank, tls)
        # Only the flag names the CA here. The other checks make it the system's.
        arguments = [*command_of("payments"), "--scope", scope, *flags]
        proxy = Proxy(stage.owner, arguments, upstream.url, stage.variables)

        head, body = curl(proxy.port)
        assert (head[0], json.loads(body)) == ("HTTP/1.1 200 OK", {"id": "ch_1"}), (head, body)
        assert scripts(proxy.port) == 2 * ["charged: ch_1\n"]

        upstream.api = unavailable
        assert scripts(proxy.port) == 2 * ["failed, and perhaps charged: 503\n"]

        upstream.api = bank
        stage.open(proxy, "payments", scope)
        sent = len(upstream.requests)
        check_rejection(*curl(proxy.port), scope)
        for output in scripts(proxy.port):
            assert re.fullmatch(r"not sent, try again in [1-9]\d* s\n", output), output
        assert len(upstream.requests) == sent


def curl(port: int) -> tuple[list[str], str]:
    return head_and_body(run("sh", "-c", relocate(example("sh", "curl"), {"8401": port})))


def scripts(port: int) -> list[str]:
    return [run(name, stdin=relocate(example(name), {"8401": port})) for name in ("php", "ruby")]


def head_and_body(response: str) -> tuple[list[str], str]:
    head, body = response.split("\n\n", 1)
    return head.splitlines(), body


def check_rejection(head: list[str], body: str, scope: str) -> None:
    """It must have all that the page shows, except the seconds and the scope."""
    head, body = [line.replace(f"{scope} / ", "") for line in head], body.replace(f"{scope} / ", "")

    def without_time(lines: list[str]) -> set[str]:
        return {re.sub(r"^(retry-after: )\d+$", r"\1", line.lower()) for line in lines}

    shown_head, shown_body = head_and_body(example("http"))
    assert without_time(shown_head) <= without_time(head), head
    assert json.loads(body) == json.loads(shown_body), body
