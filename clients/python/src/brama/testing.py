"""The plugin for pytest, which finds it by itself."""

from collections.abc import Iterator

import pytest

from ._client import Client, isolated


@pytest.fixture
def brama_client() -> Iterator[Client]:
    """A standalone client. During the test all other clients are standalone, with new circuits."""
    with isolated():
        yield Client(standalone=True)
