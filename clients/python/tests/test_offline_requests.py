"""The offline breaker of an adaptive circuit counts no client error."""

from typing import Any

import grpc
import pymysql
import pytest
from test_databases import typed
from test_facts import ApiError, caused, declined

from brama import Client, Policy
from support import fail, half_open

ADAPTIVE = Policy(adaptive=True, max_attempts=2)
MISSING = ApiError(status=404)
CLIENT_ERRORS = [
    MISSING,
    *(ApiError(status=status) for status in (401, 403)),
    declined(),
    pymysql.IntegrityError(1062, "Duplicate entry"),
    grpc.aio.AioRpcError(grpc.StatusCode.NOT_FOUND, None, None),
    typed("jobs.Group", "", exceptions=[MISSING, declined()]),
]
FAULTS = [
    *(ApiError(status=status) for status in (408, 429, 503)),
    ApiError(status=401, code="invalid_api_key"),
    ApiError(status=400, headers={"Retry-After": "1"}),
    caused(ApiError(status=404), ConnectionResetError()),
    pymysql.OperationalError(1040, "Too many connections"),
    typed("jobs.Group", "", exceptions=[MISSING, KeyError()]),
    KeyError(),
]


def state_after(error: Exception, policy: Policy, **settings: Any) -> str:
    with Client(**settings or {"standalone": True}) as client:
        circuit = client.circuit("pay", policy)
        fail(circuit, KeyError())
        fail(circuit, error)
        return circuit.state


@pytest.mark.parametrize("error", CLIENT_ERRORS)
def test_no_policy_counts_a_client_error(error: Exception) -> None:
    assert state_after(error, ADAPTIVE) == "closed"
    assert state_after(error, ADAPTIVE, endpoints="127.0.0.1:1") == "closed"
    assert state_after(error, Policy(max_attempts=2)) == "closed"


@pytest.mark.parametrize("error", FAULTS)
def test_other_failures_count(error: Exception) -> None:
    assert state_after(error, ADAPTIVE) == "open"


def test_a_rule_for_the_class_wins() -> None:
    assert state_after(MISSING, Policy(adaptive=True, classes={"4xx": 1})) == "open"


def test_a_client_error_is_a_successful_probe(brama_client: Client) -> None:
    fail(circuit := half_open(brama_client.circuit("pay", ADAPTIVE)), MISSING)
    assert circuit.state == "closed"
