"""Checks the rate limiter of examples/sdks/README.md."""

import os
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

from judge.database_servers import start_redis

from .examples import counting, error_of, load


def check(owner: ExitStack, folder: Path) -> None:
    os.environ["REDIS_URL"] = f"redis://127.0.0.1:{start_redis(owner)}"
    page = load(owner, folder, "rate_limits")
    # The minute never ends, and a job that begins to wait is interrupted.
    owner.enter_context(patch("time.time", return_value=page.time.time()))
    owner.enter_context(patch.object(page, "time")).sleep.side_effect = InterruptedError
    with counting(page.vendor, successes=570):
        assert [error_of(page.for_batch, int) for _ in range(331)] == 330 * [""] + ["InterruptedError"]
        assert [error_of(page.for_user, int) for _ in range(241)] == 240 * [""] + ["OverQuota"]
