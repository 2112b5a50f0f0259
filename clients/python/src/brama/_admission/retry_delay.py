"""Chooses the `retry_after` of calls that are rejected after the open period has ended.

Only one caller can be the probe. If the others retried at once, they would use up their attempts
while it runs, so the delay grows for as long as the rejections continue. See "Retry delay" in
docs/internals/protocol.md. Needs the client's lock.
"""

from math import inf

# The first delay and the longest one, before the random factor.
_FIRST_SECONDS, _LONGEST_SECONDS = 0.5, 20
# The delay grows by this many seconds in each second.
_GROWTH = 2
# The delay starts over if no call is rejected until this long after the latest retry time.
_GRACE_SECONDS = 1


class RetryDelay:
    def __init__(self) -> None:
        # The first rejection, and the latest time at which a call was told to return.
        self._since = self._latest_retry_at = -inf

    def next(self, draw: float, now: float) -> float:
        """The seconds after which a rejected call should return. `draw` is random, from 0 to 1."""
        if now > self._latest_retry_at + _GRACE_SECONDS:
            self._since = now
        seconds = min(_FIRST_SECONDS + _GROWTH * (now - self._since), _LONGEST_SECONDS) * (1 + draw / 2)
        self._latest_retry_at = max(self._latest_retry_at, now + seconds)
        return seconds
