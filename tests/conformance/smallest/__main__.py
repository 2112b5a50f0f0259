"""The driver of the smallest client. ../README.md specifies its commands."""

import json
import os
import sys
from pathlib import Path
from urllib.parse import quote

from .client import Call, Client, Json

_KINDS = {"success": "successes", "failure": "failures"}


class Driver:
    client: Client

    def __init__(self) -> None:
        self.calls: dict[str, Call] = {}

    def run(self, op: str, command: Json) -> Json:
        if op == "features":
            optional = json.loads((Path(__file__).parent.parent / "optional.json").read_bytes())
            return {"features": ["http"], "lacks": list(optional)}
        if op == "create":
            os.environ.setdefault("BRAMA_REASONS", "text")  # The scenarios look for the text of `error`.
            self.client = Client(
                os.environ["BRAMA_ENDPOINTS"].split(","),
                os.environ.get("BRAMA_SERVICE", "driver"),
                command["acquire_timeout_ms"] / 1000,
                command["unreachable_after_ms"] / 1000,
            )
            return {}
        if op == "end":
            kind = _KINDS.get(command["outcome"], "ignored")
            self.client.end(self.calls.pop(command["call"]), kind, command.get("reason", ""))
            return {}
        if op in ("flush", "close"):
            done = self.client.flush(command.get("timeout_ms", 30_000) / 1000)
            return {} if done or op == "close" else {"error": "not all outcomes are acknowledged"}
        answer: Json = getattr(self, f"do_{op}")(command)
        return answer

    def do_register(self, command: Json) -> Json:
        policy = dict(command["policy"])
        if "expiry_ms" in policy:
            policy["expiry"] = {"ms": policy.pop("expiry_ms")}
        circuit = self.client.circuit(command["name"])
        circuit.policy, circuit.seen, circuit.used = policy, 0, True
        if "max_expiry_ms" in policy:
            self.client.flush(30)
        return {"error": circuit.view.get("error", {}).get("message")}

    def do_calls(self, command: Json) -> Json:
        admitted = 0
        for letter in command["outcomes"]:
            if call := self.client.begin(self.client.circuit(command["name"])):
                admitted += 1
                if letter == "f":
                    self.client.end(call, "failures", OSError(command["error"]))
                else:
                    self.client.end(call, "successes")
        return {"admitted": admitted, "rejected": len(command["outcomes"]) - admitted}

    def do_begin(self, command: Json) -> Json:
        circuit = self.client.circuit(command["name"])
        if call := self.client.begin(circuit):
            self.calls[command["call"]] = call
            return {"admitted": True}
        return {"admitted": False} | {name: circuit.view.get(name) for name in ("reason", "retry_after_ms")}

    def do_status(self, command: Json) -> Json:
        self.client.flush(30)
        name = {part: quote(text, safe="") for part, text in command["name"].items()}
        path = f"/v1/circuits/{name['identifier']}" + (f"?scope={name['scope']}" if "scope" in name else "")
        answer = self.client.request(path, None, 30)[1]
        return dict(answer.get("circuit", answer))


driver = Driver()
for line in sys.stdin:
    request = json.loads(line)
    print(json.dumps(driver.run(request["op"], request)), flush=True)
