import os
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from brama import Client
from conformance.cluster import Cluster
from conformance.proxy import Proxy


@pytest.fixture(autouse=True)
def _no_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("BRAMA_") and name != "BRAMA_BIN"]:
        monkeypatch.delenv(name)


@pytest.fixture(scope="session")
def cluster() -> Iterator[Cluster]:
    with ExitStack() as owner:
        yield Cluster(owner, nodes=1, secure=True)


@pytest.fixture
def owner() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def proxy(owner: ExitStack, cluster: Cluster) -> Proxy:
    return Proxy(owner, cluster.ports)


@pytest.fixture
def client(cluster: Cluster, proxy: Proxy, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    for name, value in (cluster.environment | {"BRAMA_TIMEOUT": "40s 500ms"}).items():
        monkeypatch.setenv(name, value)
    with Client(proxy.endpoints, acquire_timeout=40, unreachable_after=60) as client:
        yield client
