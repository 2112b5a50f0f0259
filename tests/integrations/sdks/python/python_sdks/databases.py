"""The driver's calls of PostgreSQL and Redis. Each has a connection of its own."""

import asyncio
from collections.abc import Callable
from typing import Any

import asyncpg
import psycopg
import redis
import redis.backoff
import redis.retry
import sqlalchemy


def _psycopg(url: str, statement: str) -> object:
    with psycopg.connect(url, sslmode="disable") as connection:
        return connection.execute(statement).fetchone()


def _asyncpg(url: str, statement: str) -> object:
    async def fetch() -> object:
        connection = await asyncpg.connect(url, ssl=False)
        try:
            return await connection.fetchval(statement)
        finally:
            connection.terminate()

    return asyncio.run(fetch())


def _sqlalchemy(url: str, statement: str) -> object:
    address = sqlalchemy.make_url(f"{url}?sslmode=disable").set(drivername="postgresql+psycopg")
    with sqlalchemy.create_engine(address, poolclass=sqlalchemy.NullPool).connect() as connection:
        return connection.execute(sqlalchemy.text(statement)).scalar_one()


def _connect_redis(url: str) -> Any:
    return redis.Redis.from_url(url, retry=redis.retry.Retry(redis.backoff.NoBackoff(), 0))


def _redis(url: str, command: list[str]) -> object:
    with _connect_redis(url) as connection:
        return connection.execute_command(*command)


def _redis_pipeline(url: str, command: list[str]) -> object:
    with _connect_redis(url) as connection:
        return connection.pipeline().execute_command(*command).execute()


LIBRARIES: dict[str, tuple[str, Callable[[str, Any], object]]] = {
    "psycopg": ("postgres", _psycopg),
    "asyncpg": ("postgres", _asyncpg),
    "sqlalchemy": ("postgres", _sqlalchemy),
    "redis": ("redis", _redis),
    "redis-pipeline": ("redis", _redis_pipeline),
}
