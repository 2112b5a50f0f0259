"""Compares what real SDKs report with the table."""

import argparse
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from conformance.cluster import Cluster, clean_environment

from . import calls, fleets, node_example, table
from .databases import Databases
from .library import Library, libraries, start_driver
from .table import Row

_FOLDER = Path("tests/integrations/sdks")


def _options() -> argparse.Namespace:
    known = sorted(driver.parent.name for driver in _FOLDER.glob("*/driver"))
    parser = argparse.ArgumentParser("tests/integrations/sdks/run", description=__doc__)
    parser.add_argument("languages", nargs="*", default=known, metavar="LANGUAGE", help=", ".join(known))
    parser.add_argument("--only", default="", metavar="TEXT", help="the libraries whose names have this text")
    parser.add_argument("--fleets", action="store_true", help="also run fleets, on three nodes")
    parser.add_argument("--jobs", type=int, default=3, help="the fleets that run side by side")
    parser.add_argument("--print", action="store_true", help="print the observed rows, and compare nothing")
    parser.add_argument("--built", action="store_true", help="do not build the drivers")
    parser.add_argument("--table", type=Path, help="the expected rows, in place of LANGUAGE/expected.txt")
    options = parser.parse_args()
    if unknown := set(options.languages) - set(known):
        parser.error(f"no driver for {', '.join(sorted(unknown))}")
    return options


def _observe(
    language: str, only: str, cluster: Cluster, databases: Databases
) -> list[tuple[Library, list[Row]]]:
    with ExitStack() as owner:
        driver = start_driver(owner, language, cluster)
        try:
            return [
                (library, calls.observe(library, driver, databases))
                for library in libraries(language, driver, cluster)
                if only in library.name
            ]
        except AssertionError as error:
            sys.exit(f"{language}: {error}\n{driver.log()}")


def _compare(observed: list[Row], expected: list[Row]) -> bool:
    for title, rows, others in (("expected", expected, observed), ("observed", observed, expected)):
        if different := [row for row in rows if row not in others]:
            print(f"only {title}:\n{table.show(different)}")
    print(f"{len(set(observed) & set(expected))} of {len(expected)} rows are as expected", flush=True)
    return bool(observed) and set(observed) == set(expected)


def _check_fleets(found: list[tuple[Library, list[Row]]], jobs: int) -> bool:
    found = [(library, rows) for library, rows in found if not library.is_database]
    if not found:
        sys.exit("--fleets needs a library for HTTP")
    by_status = (library for library, rows in found if any(row.error_class == "429" for row in rows))
    plain = fleets.plain_refusals(next(by_status, found[0][0]))

    def check(library: Library, rows: list[Row]) -> bool:
        passes = []
        for name, (passed, figures) in fleets.check(library, rows, plain):
            verdict = "ok    " if passed else "FAILED"
            print(f"{verdict} {library.language} {library.name}, {name}: {figures}", flush=True)
            passes.append(passed)
        return all(passes)

    with ThreadPoolExecutor(jobs) as pool:
        return False not in list(pool.map(check, *zip(*found, strict=True)))


def main() -> bool:
    options = _options()
    for language in () if options.built else options.languages:
        if subprocess.run(
            [_FOLDER / language / "driver", "build"], stdout=sys.stderr, check=False
        ).returncode:
            return False
    with ExitStack() as owner:
        cluster = Cluster(owner, nodes=3 if options.fleets else 1)
        databases = Databases(owner)
        found = [
            entry
            for language in options.languages
            for entry in _observe(language, options.only, cluster, databases)
        ]
        observed = [row for _, rows in found for row in rows]
        if options.print:
            print(table.show(observed))
            return True
        if "typescript" in options.languages and not options.only:
            node_example.check(cluster)
        own_tables = [_FOLDER / language / "expected.txt" for language in options.languages]
        rows = [
            row for path in ([options.table] if options.table else own_tables) for row in table.read(path)
        ]
        expected = [row for row in rows if row.language in options.languages and options.only in row.library]
        if "python" in options.languages and not options.only:
            example = [str(_FOLDER / "python/driver"), "example"]
            subprocess.run(example, env=clean_environment() | cluster.environment, check=True)
        return _compare(observed, expected) and (not options.fleets or _check_fleets(found, options.jobs))


sys.exit(0 if main() else 1)
