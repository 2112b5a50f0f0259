"""The pages about queues show the code that the tests of queues and clients/java/kafka run."""

import re
from pathlib import Path

PROJECT = Path(__file__).parents[3]
SOURCES = {
    "java": ["clients/java/kafka/src/test/java/brama/kafka/Orders.java"],
    "python": ["examples/queues/rabbitmq/recipe.py"],
}


def test_each_block_is_a_part_of_a_tested_file() -> None:
    # Each page from this heading on. The earlier sections have commands, or an example that
    # tests/integrations/sdks runs.
    sections = {
        "docs/guide/queues.md": "Pause a consumer",
        "examples/queues/README.md": "RabbitMQ in Python",
    }
    text = "".join((PROJECT / page).read_text().split(f"\n## {at}\n")[1] for page, at in sections.items())
    blocks = re.findall(r"^```(\w+)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    assert {language for language, _ in blocks} == set(SOURCES)
    for language, code in blocks:
        assert any(code in (PROJECT / path).read_text() for path in SOURCES[language]), code
