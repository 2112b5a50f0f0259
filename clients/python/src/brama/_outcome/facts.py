"""Finds what a dependency has said with a failure: "Facts" in docs/internals/protocol.md.

This module classifies nothing, and reads no body.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import timedelta
from enum import Enum
from http import HTTPStatus
from itertools import islice
from typing import Any

from .chains import Chain, chains_of
from .databases import (
    bulk_numbers,
    bulk_statuses,
    cancellation_codes,
    number_of,
    redis_code,
)
from .failure import parse_retry_after, traits_of
from .fields import BODIES, CODES, DETAILS, HEADERS, SECONDS_OF
from .reading import Part, Reading, parts_of
from .summary import summary_of
from .verdict import MAX_FACTS_BYTES, MAX_RETRY_SECONDS, MAX_TYPE_NAMES, NO_FACTS, Facts

_MAX_HEADERS, _MAX_CODES, _MAX_MEMBERS = 128, 4, 8
_CODE = re.compile("[A-Za-z][A-Za-z0-9_.-]{0,63}")
# These texts are no codes: the type of an envelope, and the `reason` of a response.
_NO_CODES = frozenset({"error", *(status.phrase for status in HTTPStatus)})
# In an error without an answer, these fields can hold its message.
_VAGUE = ("reason", "error")


def findings_of(error: BaseException) -> tuple[Facts, str]:
    """An error's facts, and its reason without a text. Raises nothing, whatever the error does."""
    facts, summary = NO_FACTS, type(error).__name__
    with suppress(Exception):
        chains = list(chains_of(error))
        found = [_facts_of_chain(chain) if chain else NO_FACTS for chain in chains]
        facts = found[0] if len(found) == 1 else facts_of_group(found)
        summary = summary_of(error, [reading.error for reading in chains[0]], found[0])
    return facts, summary


def facts_of_group(found: Iterable[Facts]) -> Facts:
    """Joins the facts of the members of a group. It has at least one."""
    distinct: dict[object, Facts] = {}
    for member in (member for facts in found for member in facts.members or [facts]):
        equal = distinct.setdefault(key := member.key(), member)
        if (member.retry_after_ms or 0) > (equal.retry_after_ms or 0):
            distinct[key] = member
    members = tuple(distinct.values())[: _MAX_MEMBERS + 1]
    while len(members) > _MAX_MEMBERS or Facts(members=members).size() > MAX_FACTS_BYTES:
        members = (*members[:-2], NO_FACTS)
    return members[0] if len(members) == 1 else Facts(members=members)


def retry_ms_of(headers: Any) -> int | None:
    """The time to retry in a mapping of headers, or in a list of pairs."""
    with suppress(Exception):
        pairs = headers if isinstance(headers, list | tuple) else headers.items()
        found = {_text(name).lower(): _text(value) for name, value in islice(pairs, _MAX_HEADERS)}
        for name, unit in (("retry-after-ms", 0.001), ("retry-after", 1)):
            if (ms := _milliseconds(found.get(name), unit)) is not None:
                return ms
        return _milliseconds(parse_retry_after(found), 1)
    return None


def _facts_of_chain(chain: Chain) -> Facts:
    source = next((reading for reading in chain if reading.answer), chain[-1])
    depth = chain.index(source)
    # An SDK adds its code to the error of its transport. That is still one answer.
    telling = chain[:depth] + [reading for reading in chain[depth:] if reading.answer == source.answer]
    responses = [part for reading in telling for part in reading.responses]
    parts = parts_of(responses, DETAILS + BODIES)
    last = _valid_codes(source.rpc_code, source.status and type(source.error).__name__)
    codes = _codes(telling, parts)[: _MAX_CODES - len(last)] + last
    typed = [] if source.status or source.rpc_code else chain
    types = dict.fromkeys(name for reading in typed for name in traits_of(type(reading.error)).qualified)
    facts = Facts(
        status=source.status,
        codes=tuple(dict.fromkeys(codes)),
        sqlstate=source.sqlstate,
        types=tuple(types)[:MAX_TYPE_NAMES],
        number=next(filter(None, (number_of(reading.error, reading.fields) for reading in typed)), 0),
        timeout=any(reading.timeout for reading in chain),
        network=any(reading.network for reading in chain),
        fatal=any(reading.fatal for reading in chain),
        retry_after_ms=next((ms for ms in _retry_times(responses, parts) if ms is not None), None),
    )
    # The items of a bulk request are its answers, whatever status the program has put around them.
    if statuses := [
        each for inner in chain[: depth + 1] for each in bulk_statuses(inner.error, inner.fields)
    ]:
        return facts_of_group(
            Facts(status, timeout=facts.timeout, network=facts.network) for status in statuses
        )
    numbers = [number for reading in typed for number in bulk_numbers(reading.fields)]
    return facts_of_group(facts._replace(number=number) for number in numbers) if numbers else facts


def _codes(readings: Chain, parts: list[Part]) -> list[str]:
    found = _valid_codes(
        *(redis_code(reading.error, reading.fields) for reading in readings),
        *(code for part in parts for code in cancellation_codes(part.fields)),
        *(part.fields[name] for name in CODES for part in parts if name in part.fields),
    )
    messages = [message for reading in readings if not reading.answer for message in _messages(reading)]
    return [code for code in found if code not in _NO_CODES and code not in messages]


def _messages(reading: Reading) -> list[str]:
    """A text of one word looks like a code, as in `URLError(text)`, which has it as `reason`."""
    vague = [reading.fields.get(name) for name in _VAGUE]
    return [text for text in reading.error.args if type(text) is str and any(text is each for each in vague)]


def _valid_codes(*values: object) -> list[str]:
    texts = (value.value if isinstance(value, Enum) else value for value in values)
    matches = (_CODE.fullmatch(text) for text in texts if isinstance(text, str))
    return list(dict.fromkeys(match[0] for match in matches if match))


def _retry_times(responses: list[Part], parts: list[Part]) -> Iterator[int | None]:
    for response in responses:
        for name in HEADERS:
            if (headers := response.fields.get(name)) is not None:
                yield retry_ms_of(headers)
    for part in parts:
        for name, unit in SECONDS_OF.items():
            if (time := part.fields.get(name)) is not None:
                yield _milliseconds(time, unit) or None  # 0 is the default of many such fields.


def _milliseconds(time: Any, unit: float) -> int | None:
    with suppress(TypeError, ValueError, OverflowError):
        seconds = time.total_seconds() if isinstance(time, timedelta) else float(time) * unit
        if seconds >= 0:
            return round(min(seconds, MAX_RETRY_SECONDS) * 1000)
    return None


def _text(value: object) -> str:
    if isinstance(value, list) and value:
        value = value[0]
    return value.decode("latin-1") if isinstance(value, bytes) else str(value)
