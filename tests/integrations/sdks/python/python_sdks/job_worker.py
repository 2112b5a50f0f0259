"""The program of the workers of `jobs`. It appends each attempt to the list `attempts` in Redis."""

import json
import os
import time
from typing import Any

import celery
import openai
import redis

import brama

app = celery.Celery("jobs")
_broker = redis.Redis.from_url(os.environ["CELERY_BROKER_URL"])
_model = brama.Client(service="jobs").circuit("model", brama.Policy(adaptive=True), timeout=60)
_create = openai.OpenAI(base_url=os.environ["OPENAI_BASE_URL"], max_retries=0).chat.completions.create


@_model
def _ask(latency: float) -> None:
    _create(model="model", messages=[{"role": "user", "content": "Hello"}])
    time.sleep(latency)  # A quota refuses at once, so only a success takes this time.


def _job(task: Any, latency: float) -> None:
    wait: float | None
    try:
        _ask(latency)
        result, wait = "done", 0
    except brama.Rejected as rejected:
        result, wait = rejected.cause, rejected.retry_after
    except openai.RateLimitError as refusal:
        result, wait = "429", float(refusal.response.headers["Retry-After"])
    is_last = result == "done" or task.request.retries == task.max_retries
    _broker.rpush("attempts", json.dumps([time.monotonic(), result, wait, task.request.retries, is_last]))
    if not is_last:
        raise task.retry(countdown=wait)


app.task(_job, name="job", bind=True, max_retries=5, ignore_result=True)
