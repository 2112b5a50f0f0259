"""Checks docs/guide/databases.md."""

import os
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import django
import django.apps
import django.conf
import django.db
from fastapi import Depends, HTTPException
from fastapi.testclient import TestClient

from conformance.expect import until
from judge.database_servers import PASSWORD, start_postgres, start_redis

from .examples import counting, error_of, load, warning_of

_SCHEMA = """
    CREATE TABLE stock (article text PRIMARY KEY, count integer);
    CREATE TABLE orders (id integer PRIMARY KEY, article text);
    INSERT INTO stock VALUES ('tea', 10);
"""


def _set_up_django(port: int) -> None:
    database = {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": port}
    database |= {"NAME": "postgres", "USER": "postgres", "PASSWORD": PASSWORD}
    applications = ["django.contrib.contenttypes", "django.contrib.auth"]
    django.conf.settings.configure(DATABASES={"default": database}, INSTALLED_APPS=applications)
    django.setup()
    with django.db.connection.schema_editor() as editor:
        for model in django.apps.apps.get_models():
            editor.create_model(model)


def _check_transaction(page: Any) -> None:
    with counting(page.db, successes=2, failures=9):
        assert page.place_order(1, "tea") == 9
        for _ in range(3):
            assert error_of(page.place_order, 1, "tea") == "IntegrityError"
            assert error_of(page.place_order, 2**40, "tea") == "DataError"
            assert error_of(page.place_order, 2, "milk") == "NoResultFound"
        assert page.place_order(2, "tea") == 8


def _check_fastapi(page: Any, http: Any) -> None:
    def refuse() -> None:
        raise HTTPException(401)

    page.app.get("/private", dependencies=[Depends(page.guarded_session, scope="function")])(refuse)
    with counting(page.db, ignored=12, successes=1):
        for _ in range(6):
            assert http.get("/private").status_code == 401
            assert http.get("/orders/first").status_code == 422
        assert http.get("/orders/1").json() == "tea"


def _check_django(page: Any) -> None:
    with counting(page.accounts, successes=3, failures=6), warning_of():
        assert [error_of(page.sign_up, "ada") for _ in range(7)] == [""] + 6 * ["IntegrityError"]
        evaluated = page.User.objects.all()
        assert page.active_users() == list(evaluated)
        page.accounts.call(lambda: evaluated)
    with warning_of("QuerySet"):
        page.accounts.call(page.User.objects.all)

    (users := page.client.circuit("users", page.brama.Policy(adaptive=True))).register()
    for work in (lambda: page.User.objects.get(username="bob"), lambda: page.sign_up("ada")):
        assert error_of(users.call, work)
        assert users.status().data["last_meaning"] == "wrong_request"


def _check_outage(page: Any, http: Any) -> None:
    until(lambda: http.get("/orders/1").status_code, 503)
    until(lambda: error_of(page.place_order, 3, "tea"), "Rejected")
    until(lambda: error_of(page.active_users), "Rejected")

    def skips_the_cache() -> bool:
        assert page.cached("key", lambda: b"new") == b"new"
        return bool(page.cache.status().rejected)

    until(skips_the_cache)


def check(owner: ExitStack, folder: Path) -> None:
    with ExitStack() as databases:
        port = start_postgres(databases, _SCHEMA)
        os.environ["DATABASE_URL"] = f"postgresql+psycopg://postgres:{PASSWORD}@127.0.0.1:{port}/postgres"
        os.environ["REDIS_URL"] = f"redis://127.0.0.1:{start_redis(databases)}"
        _set_up_django(port)
        page = load(owner, folder, "databases")
        http = owner.enter_context(TestClient(page.app, raise_server_exceptions=False))
        _check_transaction(page)
        _check_fastapi(page, http)
        _check_django(page)
        assert page.cached("key", lambda: b"old") == page.cached("key", lambda: b"new") == b"old"
    _check_outage(page, http)
