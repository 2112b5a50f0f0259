"""Chooses at random the calls that are reported at once and in order.

A large fleet cannot report every call at once. If it did so only for failures, the cluster would
take scattered failures for consecutive ones. See "Sampling" in docs/internals/protocol.md.

The fast paths compare a call's draw with the share themselves, to save a function call.
"""

from ..._outcome.verdict import Failure
from ..view import Reporting


def share_of(failure: Failure | None, report: Reporting, success_share: float) -> float:
    """The probability that a call is sampled. The cluster can ask for more of the failures."""
    return success_share * (report.failure_factor if failure else 1)
