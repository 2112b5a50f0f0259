"""The examples of the proxy's page and of its recipes."""

import re
from collections.abc import Mapping
from pathlib import Path

PAGES = ("docs/guide/proxy.md", "examples/proxy/README.md")
TEXT = "".join(Path(page).read_text("utf-8") for page in PAGES)


def example(language: str, containing: str = "") -> str:
    """The only block of this language that contains the text."""
    blocks: list[str] = re.findall(rf"```{language}\n(.*?)```", TEXT, re.DOTALL)
    [block] = [block for block in blocks if containing in block]
    return block


def command_of(circuit: str) -> list[str]:
    """The arguments with which the pages last start the proxy of this circuit."""
    line = re.findall(rf"^brama (proxy {circuit} .*)", TEXT, re.MULTILINE)[-1]
    return list(line.split())


def relocate(text: str, addresses: Mapping[str, object]) -> str:
    """Replaces addresses, which must all occur. Fails if a URL of another machine remains."""
    assert all(old in text for old in addresses), (list(addresses), text)
    text = re.sub("|".join(map(re.escape, addresses)), lambda old: str(addresses[old[0]]), text)
    hosts = re.findall(r"https?://([\w.-]+)", text)
    assert all(re.fullmatch(r"127\.0\.0\.\d+|localhost|\w+\.test", host) for host in hosts), text
    return text
