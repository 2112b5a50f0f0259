"""What a program or the environment gives one upstream reaches nobody else."""

import os
import subprocess
from collections.abc import Callable

import requests

from conformance.expect import PATIENCE
from conformance.ports import HOST, reserve

from .file import ADMIN, dependency
from .proxy import send
from .stage import Stage, run
from .upstream import Api, Request, Response

MARKER = "7f3a9c1e"


def login(session: str) -> Api:
    """Sets a cookie at /login, and answers with the cookies that it has got."""

    def answer(request: Request) -> Response:
        headers = {"Set-Cookie": f"session={session}; Path=/"} if request.target == "/login" else {}
        return Response(200, [request.headers.get("Cookie", "none").encode()], headers)

    return answer


def check(stage: Stage) -> None:
    bank, search = stage.upstream(login(f"bank-{MARKER}")), stage.upstream(login("search"))
    text = ADMIN + dependency("jar-bank", bank.url) + dependency("jar-search", search.url)
    text += dependency("jar-far", "https://far.test")
    password_url = f"http://ann:p@{MARKER}@{HOST}:{reserve(stage.owner)}"
    forward = {"https_proxy": password_url, "no_proxy": "none.test", "NO_PROXY": "*"}
    session, jar = requests.Session(), str(stage.folder / "cookies.txt")
    session.trust_env = False
    programs: list[Callable[[str], str]] = [
        lambda url: session.get(url, timeout=PATIENCE).text,
        lambda url: run("curl", "--silent", "--noproxy", "*", "--cookie", jar, "--cookie-jar", jar, url),
    ]
    first, second = (stage.file_proxy(name, text, forward) for name in ("jar-1", "jar-2"))
    to_bank, to_search = f"http://{HOST}:{first.ports[0]}", f"http://{HOST}:{second.ports[1]}"
    for get in programs:
        get(f"{to_bank}/login")
        assert [get(to_bank), get(to_search)] == [f"session=bank-{MARKER}", "none"]
    assert session.cookies["session"] == f"bank-{MARKER}", "the program can read the cookie"

    first.process.kill()
    restarted = stage.file_proxy("jar-3", text, forward)
    to_bank, to_far = (f"http://{HOST}:{restarted.ports[at]}" for at in (0, 2))
    for get in programs:
        get(f"{to_search}/login")
        assert [get(to_bank), get(to_search)] == [f"session=bank-{MARKER}", "session=search"]
    own = session.get(to_search, cookies={"theme": "dark"}, timeout=PATIENCE).text
    assert sorted(own.split("; ")) == ["session=search", "theme=dark"]

    key = {"Authorization": f"Bearer {MARKER}"}
    session.get(to_bank, headers=key, timeout=PATIENCE)
    assert bank.requests[-1].headers["Authorization"] == key["Authorization"]
    failed = session.get(to_far, headers=key, timeout=PATIENCE)
    assert "the forward proxy" in failed.text, failed.text
    session.get(to_search, timeout=PATIENCE)
    seen = [str(request.headers) for request in search.requests] + [failed.text, str(failed.headers)]
    seen += [proxy.log() for proxy in (first, second, restarted)]
    seen += [send(proxy.admin_port, "/metrics")[1] for proxy in (second, restarted)]
    assert not [text for text in seen if MARKER in text]

    refused = subprocess.run(
        [os.environ["BRAMA_BIN"], "proxy", "--config", str(restarted.file)],
        env=stage.variables | stage.system | {"HTTPS_PROXY": f"http://ann:P@{MARKER}#1@proxy.test:3128"},
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        check=False,
    )
    assert refused.returncode == 2, refused
    assert "percent-encode" in refused.stderr, refused
    assert MARKER not in refused.stdout + refused.stderr
