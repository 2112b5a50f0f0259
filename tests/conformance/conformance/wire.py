"""Checks and sums up the requests that a proxy has recorded."""

from collections import Counter

from .expect import Json

_MAX_STATUSES = 16


def _has_empty_sample(item: Json) -> bool:
    return bool(item["summary"].get("failures")) and "sample" in item and not item["sample"].get("calls")


def _client_errors(items: list[Json]) -> list[list[object]]:
    total: Counter[str] = Counter()
    for item in items:
        statuses = item.get("client_errors", {})
        assert len(statuses) <= _MAX_STATUSES, f"too many statuses in {item}"
        successes = (item.get("results") or item["summary"]).get("successes", 0)
        assert sum(statuses.values()) <= successes, f"more client_errors than successes in {item}"
        total.update(statuses)
    return [list(entry) for entry in sorted(total.items())]


def _follows(requests: list[Json]) -> list[str]:
    """The fields with which the client has asked to follow its deployments."""
    declared = [each.get("register") or {} for request in requests for each in request.get("circuits", ())]
    return [field for field in ("follow", "follow_by_default") if any(each.get(field) for each in declared)]


def inspect(requests: list[Json]) -> Json:
    batches: dict[tuple[str, int], list[Json]] = {}
    for request in list(requests):
        client = request.get("client", {})
        assert all(map(client.get, ("instance", "service", "host", "version"))), f"who is {client}?"
        if request.get("items"):
            assert request.get("timeout_ms"), "a batch has no timeout_ms"
            stamp = request["session"]["id"], request["session"]["sequence"]
            # The items of a repeated batch can have become old.
            items = [item | {"generation": 0} for item in request["items"]]
            assert batches.setdefault(stamp, items) == items, f"two batches have the sequence {stamp}"
    items = [item for batch in batches.values() for item in batch]
    picked = Counter(successes=0, failures=0)
    sampled = [item for item in items if item.get("consecutive") is not None]
    for item in sampled:
        picked.update(item["consecutive"])
    successes, failures = picked["successes"], picked["failures"]
    return {
        "batches": len(batches),
        "sessions": len({session for session, _ in batches}),
        "services": sorted({request["client"]["service"] for request in requests}),
        "without_pid": sum(not request["client"].get("pid") for request in requests),
        "items": len(items),
        "load": items[-1].get("load") if items else None,
        "most_running": max((item.get("load", {}).get("running", 0) for item in items), default=0),
        "acquires": sum(bool(request.get("acquire")) for request in requests),
        "empty_samples": sum(map(_has_empty_sample, items)),
        "client_errors": _client_errors(items),
        "most_statuses": max((len(item.get("client_errors", ())) for item in items), default=0),
        "follows": _follows(requests),
        "picked": picked,
        "unpicked": sum(item["summary"].get("successes", 0) for item in sampled) - successes,
        # In standard deviations, if as many calls have succeeded as failed and `failure_factor`
        # is near 1, as it is with a high `max_attempts`.
        "bias": abs(successes - failures) / max(successes + failures, 1) ** 0.5,
    }
