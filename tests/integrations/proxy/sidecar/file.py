"""A proxy with a file: many dependencies, reloads, and a new token."""

import json
import re
import time
from collections.abc import Mapping
from pathlib import Path

from conformance.expect import PATIENCE, until

from .load import Load
from .page import example, relocate
from .programs import bank, scripts
from .proxy import send
from .stage import Stage
from .upstream import Upstream, json_response, unavailable

ADMIN = 'admin_listen = "127.0.0.1:0"\n'
MIB = 1024 * 1024


def dependency(name: str, upstream: str, more: str = "") -> str:
    keys = {"name": name, "listen": "127.0.0.1:0", "upstream": upstream, "timeout": f"{PATIENCE:.0f}s"}
    return "[[dependency]]\n" + "".join(f'{key} = "{value}"\n' for key, value in keys.items()) + more


def adapted(text: str, scope: str, addresses: Mapping[str, object]) -> str:
    """A file of the page with other addresses, this scope, and timeouts for a busy machine."""
    text = re.sub(r'timeout = ".*"', f'timeout = "{PATIENCE:.0f}s"', relocate(text, addresses))
    return ADMIN + text.replace("[[dependency]]", f'[[dependency]]\nscope = "{scope}"')


def page_file(scope: str, upstream: Upstream, addresses: Mapping[str, str]) -> str:
    upstreams = dict.fromkeys(["https://api.bank.example", "https://search.example"], upstream.url)
    return adapted(example("toml", "payments"), scope, {**upstreams, **addresses})


def check(stage: Stage) -> None:
    upstream = stage.upstream(lambda it: unavailable(it) if it.target == "/exports/7" else bank(it))
    proxy = stage.file_proxy("page", page_file("file", upstream, {"8401": "0", "8402": "0"}))
    payments, search = proxy.ports

    def rejecter(path: str) -> str | None:
        return send(search, path)[0].getheader("Brama-Circuit")

    until(lambda: rejecter("/exports/7"), "file / search-exports")
    assert rejecter("/exports2") is None
    assert scripts(payments) == 2 * ["charged: ch_1\n"]
    check_fifty(stage, upstream)


def check_fifty(stage: Stage, upstream: Upstream) -> None:
    names = [f"api-{number}" for number in range(50)]
    text = ADMIN + "".join(dependency(name, upstream.url) for name in names)
    proxy = stage.file_proxy("fifty", text, {"BRAMA_SERVICE": "monolith"})
    assert [send(port, "/v1/charges", "amount=500")[0].status for port in proxy.ports] == 50 * [200]
    for name in names:
        until(lambda name=name: stage.status(name).get("circuit"), {"totals": {"successes": 1}})  # type: ignore[misc]
    replicas = stage.brama("clients", "--service=monolith", "--json").splitlines()
    assert len(replicas) == 1, replicas

    status = Path(f"/proc/{proxy.process.pid}/status").read_text()
    own, resident = (1024 * int(re.findall(rf"{key}:\s*(\d+)", status)[0]) for key in ("RssAnon", "VmRSS"))
    print(
        f"50 dependencies: {resident / MIB:.1f} MiB resident, {own / MIB:.1f} MiB without the program's code"
    )
    # The code of a release has under 20 MiB, and that of a debug build has more.
    assert own < 20 * MIB, status


def check_reloads(stage: Stage) -> None:
    upstreams = [stage.upstream(lambda _, name=name: json_response(200, name), False) for name in "ab"]  # type: ignore[misc]

    def text(round_: int) -> str:
        """Each changes the upstream, the timeouts and the other listeners."""
        route = f'[[dependency.route]]\nprefix = "/v1"\nname = "reloads-v1"\ntimeout = "{60 + round_}s"\n'
        main = dependency("reloads", upstreams[round_ % 2].url, route if round_ % 3 else "")
        return ADMIN + main + dependency(f"extra-{round_ % 4}", upstreams[0].url)

    proxy = stage.file_proxy("reloads", text(0))
    with Load(proxy.ports[0], [True, True, False, False]) as load:
        for round_ in range(1, 101):
            assert "loaded again" in (result := proxy.reload(text(round_))), result
            load.await_more(5)
        result = proxy.reload(text(1).replace('name = "extra', 'nme = "extra'))
        assert "reloads.toml, line 12: unknown field `nme`" in result, result
        assert send(proxy.ports[0], "/")[1] == '"a"'
    assert {json.loads(body) for body in load.bodies} == {"a", "b"}
    assert sum(len(upstream.requests) for upstream in upstreams) == load.calls + 1
    print(f"100 reloads: {load.calls} calls, and none has failed")


def check_token(stage: Stage) -> None:
    token, upstream = stage.folder / "shop.token", stage.upstream(unavailable, False)
    stage.brama("token", "create", "shop", "--role=report", "--scope=shop", f"--out={token}")
    text = ADMIN + dependency("refused", upstream.url) + dependency("allowed", upstream.url, 'scope = "shop"')
    proxy = stage.file_proxy("token", text, {"BRAMA_TOKEN_FILE": str(token)})

    until(lambda: proxy.metric("circuit_refused", 'circuit="refused"'), 1)
    health, body = send(proxy.admin_port, "/healthz")
    assert (health.status, re.findall(r"refused the circuit (.*),", body)) == (200, ["refused"]), body
    assert proxy.metric("circuit_refused") == 1
    for _ in range(100):
        send(proxy.ports[0], "/")
        time.sleep(0.01)
    assert len(upstream.requests) <= 20, len(upstream.requests)
    # The policy stays adaptive, so the pause is far shorter than the built-in minute.
    assert int(send(proxy.ports[0], "/")[0].headers.get("Retry-After", 0)) <= 30

    upstream.api = lambda _: json_response(200, {})
    token.write_text(stage.token.read_text())

    def is_shared() -> bool:
        send(proxy.ports[0], "/")
        return "circuit" in stage.status("refused")

    until(is_shared)
    until(lambda: send(proxy.admin_port, "/healthz")[1], "ok\n")
