"""The page's file with a fallback, and the rejections that must not lead to one."""

import json
import time
from collections import Counter
from collections.abc import Iterator

import openai

from conformance.expect import until
from conformance.ports import HOST

from .file import ADMIN, adapted, dependency
from .page import example
from .proxy import send
from .sdks import QUESTION
from .stage import Stage
from .troubles import Quota
from .upstream import Api, Request, Response, json_response

FIRST_KEY, BACKUP_KEY = "first-5d41402a", "backup-7f3a9c1e"
OVERLOADED = {"error": {"type": "overloaded_error", "message": "Overloaded"}}


def model(*last_events: object) -> Api:
    def events() -> Iterator[bytes]:
        for event in ({"choices": [{"delta": {"content": "Hello"}}]}, *last_events):
            yield f"data: {json.dumps(event)}\n\n".encode()

    def answer(_: Request) -> Response:
        return Response(200, events(), {"Content-Type": "text/event-stream"})

    return answer


def ask(client: openai.OpenAI) -> str:
    """Reads a stream. Returns the dependency that has served it, or "broken"."""
    time.sleep(0.02)
    with client.chat.completions.create(**QUESTION, stream=True) as stream:
        try:
            list(stream)
        except openai.APIError:
            return "broken"
        return str(stream.response.headers["Brama-Upstream"]).removeprefix("fallback / ")


def check(stage: Stage) -> None:
    first, backup = stage.upstream(model()), stage.upstream(model())
    addresses = {"https://api.openai.com": first.url, "https://llm.example": backup.url, "8407": 0, "8408": 0}
    text = adapted(example("toml", "chat-backup"), "fallback", addresses)
    proxies = [stage.file_proxy(f"fallback-{name}", text, {"BACKUP_KEY": BACKUP_KEY}) for name in "ab"]
    clients = [
        stage.owner.enter_context(
            openai.OpenAI(base_url=f"http://{HOST}:{proxy.ports[0]}", api_key=FIRST_KEY, max_retries=0)
        )
        for proxy in proxies
    ]
    answers: Counter[str] = Counter()

    def ask_both() -> list[str]:
        both = [ask(client) for client in clients]
        answers.update(both)
        return both

    assert ask_both() == ["chat", "chat"]
    first.api = model(OVERLOADED)
    until(ask_both, ["chat-backup", "chat-backup"])
    until(lambda: (ask_both(), stage.status("chat", "fallback")["circuit"]["condition"])[1], "down")
    before = answers.copy()
    for _ in range(30):
        ask_both()
    probes = (answers - before)["broken"]
    print(f"fallback: {before['broken']} broken answers before the stop, then {probes} of 60")
    assert probes <= 20, answers
    assert len(first.requests) + len(backup.requests) == answers.total(), "nothing is sent twice"
    fallbacks = sum(proxy.metric("fallbacks_total", 'upstream="fallback / chat-backup"') for proxy in proxies)
    assert fallbacks == answers["chat-backup"] == len(backup.requests)

    # A query cannot fall back, so the caller sees the rejection.
    def rejection() -> object:
        response, body = send(proxies[0].ports[0], "/?key")
        cause = response.getheader("Brama-Shedding-Cause")
        return cause and [cause, json.loads(body)["error"]["shedding_cause"]]

    until(rejection, ["outage", "outage"])
    first.api = model()
    until(ask_both, ["chat", "chat"])

    assert {(it.target, it.headers["Authorization"]) for it in backup.requests} == {
        ("/openai/v1/chat/completions", f"Bearer {BACKUP_KEY}")
    }
    assert not [it for it in backup.requests if FIRST_KEY in str(it.headers)]
    seen = [str(it.headers) for it in first.requests] + [proxy.log() for proxy in proxies]
    assert not [text for text in seen if BACKUP_KEY in text]


def check_yielding(stage: Stage) -> None:
    quota, backup = stage.upstream(Quota(), False), stage.upstream(lambda _: json_response(200, {}), False)
    text = ADMIN + dependency("embed", quota.url, 'fallback = "spare"\n') + dependency("spare", backup.url)
    users, job = (stage.file_proxy(name, text, {"BRAMA_SERVICE": name}) for name in ("users", "job"))
    until(lambda: "error" in stage.status("embed"), False)
    stage.brama("configure", "embed", "--background-services=job")

    def call_both() -> list[str | None]:
        time.sleep(0.02)
        return [
            send(users.ports[0], "/")[0].getheader("Brama-Upstream"),
            send(job.ports[0], "/")[0].getheader("Brama-Shedding-Cause"),
        ]

    until(call_both, ["spare", "yielding"])
