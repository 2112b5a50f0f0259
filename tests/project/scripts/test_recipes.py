"""The page about queues shows the code that the tests of queues and clients/java/kafka run."""

import re
from pathlib import Path

PROJECT = Path(__file__).parents[3]
SOURCES = {
    "java": ["clients/java/kafka/src/test/java/brama/kafka/Orders.java"],
    "python": ["examples/queues/rabbitmq/recipe.py"],
    "go": ["examples/queues/jetstream/recipe.go", "examples/queues/jetstream/declare.go"],
}


def test_each_block_is_a_part_of_a_tested_file() -> None:
    page = (PROJECT / "docs/guide/queues.md").read_text()
    blocks = re.findall(r"^```(\w+)\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    assert {language for language, _ in blocks} == set(SOURCES)
    for language, code in blocks:
        assert any(code in (PROJECT / path).read_text() for path in SOURCES[language]), code
