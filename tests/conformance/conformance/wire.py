"""Checks and sums up the requests that a proxy has recorded."""

from collections import Counter

from .expect import Json


def _has_empty_sample(item: Json) -> bool:
    return bool(item["summary"].get("failures")) and "sample" in item and not item["sample"].get("calls")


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
        "picked": picked,
        "unpicked": sum(item["summary"].get("successes", 0) for item in sampled) - successes,
        # In standard deviations, if as many calls have succeeded as failed and `failure_factor`
        # is near 1, as it is with a high `max_attempts`.
        "bias": abs(successes - failures) / max(successes + failures, 1) ** 0.5,
    }
