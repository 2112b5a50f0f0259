"""Runs the examples of each page as one program, and checks what the page says."""

from contextlib import ExitStack

from . import page_databases, page_rate_limits, page_sdks
from .servers import start_servers


def main() -> None:
    with ExitStack() as servers:
        folder = start_servers(servers).folder
        for page in (page_databases, page_rate_limits, page_sdks):
            with ExitStack() as owner:
                page.check(owner, folder)
            print(f"{page.__name__}: the examples work")


if __name__ == "__main__":
    main()
