"""Removes secrets from a text, so that it can be reported as the reason of a failure.

The whole fleet can read a reason, while error messages often quote URLs, headers or queries.
`reason_of` has the four steps of "Reasons" in docs/internals/protocol.md, which fixes the patterns
so that all clients get the same result. tests/conformance/reasons.json has examples.
"""

import re
from functools import cache
from string import ascii_letters, digits

# Control characters, and the lone surrogates that UTF-8 cannot encode.
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_MAX_LINE_BYTES, _MAX_REASON_BYTES, _MAX_CLASS_BYTES = 2048, 1024, 64
# A reason depends on only this many characters of a text, after its leading blanks.
READ_CHARACTERS = _MAX_LINE_BYTES + 1


def reason_of(text: str) -> str:
    line = _first_line(text)
    if _may_have_url(line):
        line = " ".join(map(_clean_url, line.split(" ")))
    for pattern in _secret_patterns():
        line = pattern.sub(_mask_secret, line)
    return bounded(line).rstrip(" ")


# Lengths


def class_name(text: str) -> str:
    """Makes a text fit as the class of a failure."""
    fits = type(text) is str and len(text) <= _MAX_CLASS_BYTES and text.isascii() and text.isprintable()
    return text if fits else _truncate(text, _MAX_CLASS_BYTES)


def bounded(reason: str) -> str:
    return _truncate(reason, _MAX_REASON_BYTES)


def _first_line(text: str) -> str:
    whole = text.lstrip(" \t\r\n")[:READ_CHARACTERS].partition("\n")[0].partition("\r")[0]
    line = _truncate(whole, _MAX_LINE_BYTES)
    # A word that was cut is dropped, because only its missing end may show that it has a password.
    return line[: line.rfind(" ") + 1] if len(line) < len(whole) else line


def _truncate(text: str, size: int) -> str:
    """The whole characters in the first `size` bytes, with spaces for control characters."""
    characters = len(text[:size].encode(errors="replace")[:size].decode(errors="ignore"))
    return CONTROL.sub(" ", text[:characters])


# Credentials and queries in URLs

_AUTHORITY = re.compile(r"[^/?#]*")
_HOST_AND_PORT = re.compile(r"(\[[^\]]*\]|[^:]*)(:[0-9]*)?")
# One of `# % / : ; = ? @` in percent-encoding, or a slash that JSON has escaped.
_ESCAPED_DELIMITER = re.compile(r"%(2[35F]|3[ABDF]|40)|\\/", re.IGNORECASE)
_TRAILING_PUNCTUATION = ")]}>.,;:!?#'\"`\\"


def _may_have_url(text: str) -> bool:
    return "/" in text or "%" in text or "@" in text


def _clean_url(word: str, decodings_left: int = 4) -> str:
    """Turns `https://bob:pw@db.example/x?key=1` into `https://db.example/x`."""
    if not _may_have_url(word):
        return word
    url = word.rstrip(_TRAILING_PUNCTUATION)
    word = _without_dsn_credentials(_without_query(_without_credentials(url))) + word[len(url) :]
    # The word can contain an escaped URL. It stays escaped unless that has something to remove.
    decoded = _ESCAPED_DELIMITER.sub(lambda escape: chr(int(escape[1], 16)) if escape[1] else "/", word)
    if decodings_left and decoded != word and (cleaned := _clean_url(decoded, decodings_left - 1)) != decoded:
        return cleaned
    return word


def _without_credentials(word: str) -> str:
    """Removes the `user:password@` after each `://`."""
    kept, position, last_at = [], 0, word.rfind("@")
    while (scheme_end := word.find("://", position)) >= 0:
        kept.append(word[position : scheme_end + 3])
        authority = _AUTHORITY.match(word, scheme_end + 3)
        assert authority, "the expression matches the empty text"
        host = authority[0].rpartition("@")[2]
        position = authority.end() - len(host)
        # A password can contain a `/`, `?` or `#`. What looks like the port is then not a number.
        if last_at >= position and not _HOST_AND_PORT.fullmatch(host):
            position = last_at + 1
    return "".join(kept) + word[position:]


def _without_query(word: str) -> str:
    """Removes what follows the path of a URL, or the query of a bare path such as `/x?key=1`."""
    scheme, separator, rest = word.partition("://")
    word = scheme + separator + re.split("[?#;]", rest, maxsplit=1)[0]
    path, _, query = word.partition("?")
    return path if "/" in path and "=" in query else word


def _without_dsn_credentials(word: str) -> str:
    """Turns a MySQL address such as `bob:pw@tcp(db:3306)` into `tcp(db:3306)`."""
    at = max(word.rfind(f"@{network}(") for network in ("tcp", "tcp4", "tcp6", "unix"))
    if 0 <= (colon := word.find(":")) < at:
        return word[:colon].rstrip(ascii_letters + digits + "_.-") + word[at + 1 :]
    return word


# Secrets after a label, such as `password=abc`. The parts have the names that the protocol uses.

# Labels. A `_FIELD` is a common word, so its value is masked only if it is `_CLOSED`.
_KEY = r"(?:password|passwd|pwd|passphrase|secret|token|(?:api|access|secret|private)[-_]?key)"
_HEADER = r"(?:authorization|cookie)"
_FIELD = r"(?:auth|bearer|credentials?|userinfo|query)"
# What separates a label from its value: `=`, `:` or `=>`, after the label's closing quote if any.
_IS = r"""(?:(?:\\?["'])? *(?:=>|=|:) *)"""
# A string literal. Its closing quote can be missing, because the line may have been cut.
_QUOTED = r"""(?:"(?:[^"\\]|\\.?)*"?|'(?:[^'\\]|\\.?)*'?)"""
# A value in quotes or brackets, as languages print them: `b'abc'`, `~c"abc"`, `Some("abc")`.
_CLOSED = rf"""(?:(?:b|~c|Some)?(?:{_QUOTED}|[\[{{(](?:{_QUOTED}|[^\]}})"'])*[\]}})]?))"""
# A value that ends at the next space, without its trailing punctuation.
_BARE = r"""(?:[^ ]*[^ )\]}>.,;:'"\\])"""

# In each pattern, group 1 is the label. An optional group 2 is text after the secret that stays.
_SECRETS = (
    # Command 'curl -u bob:pw' returned non-zero exit status 1
    r"(Command )'(?:.*'( (?:returned|timed out|died) )|.*)",
    # A command line, a statement or an invalid input, up to the end of the line.
    r"(Command failed: |\[SQL: |\[parameters: |input_value=).+",
    # "password": "two words", or ('cookie', 'abc')
    rf"""(?i)((?:{_KEY}|{_HEADER}|{_FIELD})(?:{_IS}|["'], *)"""
    rf"|:bearer, *|header value:? |Headers\.\w+: ){_CLOSED}",
    # Authorization: Basic abc
    rf"(?i)({_HEADER}{_IS})(?:\*\*\*|[^ ].*)",
    # password=abc. The first two alternatives skip the harmless `/token: ` and `Token::`.
    rf"""(?i)/token["']?: |{_KEY}::|({_KEY}{_IS})(?:\*\*\*|{_BARE})""",
    # Bearer abc, or --password abc
    rf"(?i)((?:\bbearer|--password|--token) +)(?:\*\*\*|{_CLOSED}|{_BARE})",
)


@cache
def _secret_patterns() -> list[re.Pattern[str]]:
    """Compiles the patterns at their first use, which keeps the import of the package fast."""
    return [re.compile(pattern, re.ASCII | re.DOTALL) for pattern in _SECRETS]


def _mask_secret(match: re.Match[str]) -> str:
    label, *rest = match.groups("")
    return f"{label}***{''.join(rest)}" if label else match[0]


# Stored data that database drivers quote in their messages

_REDIS_ARGUMENTS = re.compile(
    r",? with args beginning with:.*|(?<=permissions to access the )'.*' ", re.DOTALL
)
_REDIS_PIPELINE_COMMAND = re.compile(r"Command # \d+ \((?:.*\) of pipeline caused error: |.*)", re.DOTALL)
# Group 1 is the message of opensearch-py, which stays.
_DOCUMENTS = re.compile(
    r"(?s)(?:, full error: |: \(\{'writeErrors': |\('(\d+ document\(s\) failed to index\.)', \[).*"
)


def without_redis_command(text: str) -> str:
    """Redis and redis-py quote the keys and values of a refused command."""
    return _REDIS_PIPELINE_COMMAND.sub("", _REDIS_ARGUMENTS.sub("", text))


def without_documents(text: str) -> str:
    """PyMongo, MongoEngine and opensearch-py append the refused documents to their messages."""
    return _DOCUMENTS.sub(lambda found: found[1] or "", text)
