"""The name under which releases 0.7 to 0.11 have pickled the default `is_failure` of an adapter."""

from ._outcome.failure import is_failure_status

__all__ = ["is_failure_status"]
