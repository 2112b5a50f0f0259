"""The logger of the package."""

import logging
import re

# Control characters, and those that break a line or change its direction.
_UNPRINTABLE = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")


def _escape(record: logging.LogRecord) -> bool:
    """A name can come from a user, and must not forge a line of the log."""
    text, escaped = _UNPRINTABLE.subn(lambda found: ascii(found[0])[1:-1], record.getMessage())
    if escaped:
        record.msg, record.args = text, ()
    return True


log = logging.getLogger("brama")
log.addFilter(_escape)
