"""The requests about one circuit that a program makes itself. They need no thread."""

import time
from urllib.parse import quote

from .._admission.gate import Gate
from .._admission.outcomes import KINDS, total_successes
from .._base.clock import real_time
from .._base.wire import Json, seconds
from .._errors import ClusterError
from .._session.runtime import Runtime


def register(runtime: Runtime, gate: Gate, timeout: float | None) -> None:
    shared = runtime.shared
    with shared.lock:
        if gate.state.view.missing:
            gate.registration.start_over()
    if shared.alone:
        return
    deadline = real_time() + (shared.settings.timeout if timeout is None else timeout)
    try:
        runtime.link.fetch_view(gate, deadline, register=True)
    except ClusterError as error:
        if error.temporary:
            runtime.watch(gate)
        raise


def status(runtime: Runtime, gate: Gate) -> Json:
    if not runtime.shared.alone:
        return _request(runtime, gate, "", None)
    with runtime.shared.lock:
        gate.check(now := runtime.shared.now())
        count = max((run.failures for run in gate.state.runs.values()), default=0)
        old = gate.recorder.buffer.old
        totals: Json = {kind: old.summary.counts[kind] for kind in KINDS}
        totals["successes"] = total_successes(totals, old.streams)
        state = gate.state.name_at(now)
        replicated = "healthy" if state == "closed" else "down"
        condition = "failing" if count and state == "closed" else replicated
        return {
            "state": state,
            "condition": condition,
            "replicated_condition": replicated,
            "failure_count": count,
            "totals": totals,
        }


def set_state(runtime: Runtime, gate: Gate, state: str, body: Json) -> None:
    shared = runtime.shared
    if not shared.alone:
        _request(
            runtime, gate, "/open" if state == "open" else "/reset", body | {"actor": shared.settings.service}
        )
        return
    with shared.lock:
        if breaker := gate.state.offline_breaker(now := shared.now()):
            expiry = seconds(body.get("expiry", {}), "ms") or gate.state.view.offline.open
            breaker.enter(state, body["reason"], now + expiry)
            gate.state.runs.clear()
            gate.changed()
    shared.log_rejections()


def _request(runtime: Runtime, gate: Gate, action: str, body: Json | None) -> Json:
    link, state = runtime.link, gate.state
    deadline = real_time() + runtime.shared.settings.timeout
    if state.view.missing:
        link.fetch_view(gate, deadline)
    if not runtime.flush(deadline - real_time()) and real_time() >= deadline:
        raise ClusterError("the cluster has not acknowledged the outcomes in time")
    scope, identifier = gate.key
    query = f"?scope={quote(scope, safe='')}" if scope else ""
    path = f"/v1/circuits/{quote(identifier, safe='')}{action}{query}"
    circuit: Json = link.request(path, body, deadline, repeatable=body is None)["circuit"]
    # The next call must not decide by an older state than the caller has seen.
    while (state.view.generation or 0) < circuit["generation"] and real_time() < deadline:
        link.fetch_view(gate, deadline)
        time.sleep(0.005)
    return circuit
