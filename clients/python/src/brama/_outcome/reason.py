"""Makes a reason without secrets from a text: "Reasons" in docs/internals/protocol.md."""

import re
from functools import cache
from string import ascii_letters, digits

CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_MAX_LINE, _MAX_REASON, _MAX_CLASS = 2048, 1024, 64
# A reason depends on only so much of a text, after its leading blanks.
READ_CHARACTERS = _MAX_LINE + 1
_DOCUMENTS = re.compile(
    r"(?s)(?:, full error: |: \(\{'writeErrors': |\('(\d+ document\(s\) failed to index\.)', \[).*"
)
_REDIS_ARGUMENTS = re.compile(
    r",? with args beginning with:.*|(?<=permissions to access the )'.*' ", re.DOTALL
)
_REDIS_COMMAND = re.compile(r"Command # \d+ \((?:.*\) of pipeline caused error: |.*)", re.DOTALL)
_AUTHORITY = re.compile(r"[^/?#]*")
_HOST = re.compile(r"(\[[^\]]*\]|[^:]*)(:[0-9]*)?")
_ESCAPE = re.compile(r"%(2[35F]|3[ABDF]|40)|\\/", re.IGNORECASE)

_KEY = r"(?:password|passwd|pwd|passphrase|secret|token|(?:api|access|secret|private)[-_]?key)"
_HEADER = r"(?:authorization|cookie)"
_FIELD = r"(?:auth|bearer|credentials?|userinfo|query)"
_QUOTED = r"""(?:"(?:[^"\\]|\\.?)*"?|'(?:[^'\\]|\\.?)*'?)"""
_CLOSED = rf"""(?:(?:b|~c|Some)?(?:{_QUOTED}|[\[{{(](?:{_QUOTED}|[^\]}})"'])*[\]}})]?))"""
_BARE = r"""(?:[^ ]*[^ )\]}>.,;:'"\\])"""
_IS = r"""(?:(?:\\?["'])? *(?:=>|=|:) *)"""
_LABELS = (
    r"(Command )'(?:.*'( (?:returned|timed out|died) )|.*)",
    r"(Command failed: |\[SQL: |\[parameters: |input_value=).+",
    rf"""(?i)((?:{_KEY}|{_HEADER}|{_FIELD})(?:{_IS}|["'], *)"""
    rf"|:bearer, *|header value:? |Headers\.\w+: ){_CLOSED}",
    rf"(?i)({_HEADER}{_IS})(?:\*\*\*|[^ ].*)",
    rf"""(?i)/token["']?: |{_KEY}::|({_KEY}{_IS})(?:\*\*\*|{_BARE})""",
    rf"(?i)((?:\bbearer|--password|--token) +)(?:\*\*\*|{_CLOSED}|{_BARE})",
)


def class_name(text: str) -> str:
    fits = type(text) is str and len(text) <= _MAX_CLASS and text.isascii() and text.isprintable()
    return text if fits else _cut(text, _MAX_CLASS)


def bounded(reason: str) -> str:
    return _cut(reason, _MAX_REASON)


def without_redis_command(text: str) -> str:
    """Redis and redis-py quote the keys and values of a refused command."""
    return _REDIS_COMMAND.sub("", _REDIS_ARGUMENTS.sub("", text))


def without_documents(text: str) -> str:
    """PyMongo, MongoEngine and opensearch-py append the refused documents to their messages."""
    return _DOCUMENTS.sub(lambda found: found[1] or "", text)


def reason_of(text: str) -> str:
    whole = text.lstrip(" \t\r\n")[:READ_CHARACTERS].partition("\n")[0].partition("\r")[0]
    line = _cut(whole, _MAX_LINE)
    if len(line) < len(whole):
        # Only the missing end of the last word could show that it is a password.
        line = line[: line.rfind(" ") + 1]
    if "/" in line or "%" in line or "@" in line:
        line = " ".join(map(_clean_word, line.split(" ")))
    for label in _labels():
        line = label.sub(_mask, line)
    return bounded(line).rstrip(" ")


@cache
def _labels() -> list[re.Pattern[str]]:
    return [re.compile(label, re.ASCII | re.DOTALL) for label in _LABELS]


def _mask(match: re.Match[str]) -> str:
    label, *rest = match.groups("")
    return f"{label}***{''.join(rest)}" if label else match[0]


def _clean_word(word: str, decodings: int = 4) -> str:
    if not ("/" in word or "%" in word or "@" in word):
        return word
    body = word.rstrip(")]}>.,;:!?#'\"`\\")
    word = _without_dsn_user(_without_query(_without_users(body))) + word[len(body) :]
    decoded = _ESCAPE.sub(lambda escape: chr(int(escape[1], 16)) if escape[1] else "/", word)
    if decodings and decoded != word and (cleaned := _clean_word(decoded, decodings - 1)) != decoded:
        return cleaned
    return word


def _without_users(word: str) -> str:
    kept, position, last_at = [], 0, word.rfind("@")
    while (scheme_end := word.find("://", position)) >= 0:
        kept.append(word[position : scheme_end + 3])
        authority = _AUTHORITY.match(word, scheme_end + 3)
        assert authority, "the expression matches the empty text"
        host = authority[0].rpartition("@")[2]
        position = authority.end() - len(host)
        # A password can have a `/`, `?` or `#`. Then what looks like the port is no number.
        if last_at >= position and not _HOST.fullmatch(host):
            position = last_at + 1
    return "".join(kept) + word[position:]


def _without_query(word: str) -> str:
    scheme, separator, rest = word.partition("://")
    word = scheme + separator + re.split("[?#;]", rest, maxsplit=1)[0]
    path, _, query = word.partition("?")
    return path if "/" in path and "=" in query else word


def _without_dsn_user(word: str) -> str:
    at = max(word.rfind(f"@{network}(") for network in ("tcp", "tcp4", "tcp6", "unix"))
    if 0 <= (colon := word.find(":")) < at:
        return word[:colon].rstrip(ascii_letters + digits + "_.-") + word[at + 1 :]
    return word


def _cut(text: str, size: int) -> str:
    """The whole characters in the first `size` bytes, with spaces for control characters."""
    characters = len(text[:size].encode(errors="replace")[:size].decode(errors="ignore"))
    return CONTROL.sub(" ", text[:characters])
