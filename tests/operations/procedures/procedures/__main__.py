"""Applies the documented procedures to real nodes in random orders: one cluster for each seed."""

import argparse
import logging
import os
import random
import shutil
import signal
import sys
import tempfile
import time
import traceback
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from functools import partial
from multiprocessing import get_context
from pathlib import Path

from .operator import Operator
from .site import Site

# The most nodes that a round adds.
_NEW_NODES = 3


def _play(rounds: int, seed: int) -> bool:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    choices, newest = random.Random(seed), os.environ["BRAMA_BIN"]
    first = os.environ.get("BRAMA_OLD_BIN", newest) if seed % 2 else newest
    folder = Path(tempfile.mkdtemp(prefix=f"brama-procedures-{seed}-"))
    done = ["start" if first == newest else "start the last release"]
    with ExitStack() as owner:
        try:
            site = Site(owner, folder, first, _NEW_NODES * rounds, has_backup_dir=seed % 3 != 0)
            logging.basicConfig(filename=folder / "clients.log", format="%(asctime)s %(message)s", force=True)
            operator = Operator(owner, site, choices, newest)
            for _ in range(rounds):
                for procedure in choices.sample(Operator.ROUND, len(Operator.ROUND)):
                    began = time.monotonic()
                    done.append(procedure.__name__.replace("_", " "))
                    operator.promises.change()
                    procedure(operator)
                    operator.promises.check()
                    print(f"ok      seed {seed}: {done[-1]} ({time.monotonic() - began:.1f} s)", flush=True)
        except Exception as error:
            print(
                f"FAILED  seed {seed}: {', '.join(done)}\n{traceback.format_exc()}  logs: {folder}",
                flush=True,
            )
            # scripts/test lists this file at its end.
            with open(os.environ.get("BRAMA_FAILED", os.devnull), "a") as failed:
                print(f"procedures: seed {seed}, {done[-1]}: {error!r:.300}", file=failed)
            return False
    shutil.rmtree(folder)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/operations/procedures/run", description=__doc__)
    parser.add_argument("--rounds", type=int, default=1, help="how often each procedure runs (default: 1)")
    parser.add_argument("seeds", type=int, nargs="*", default=[1, 2, 3], help="default: 1 2 3")
    options = parser.parse_args()
    # Only a fork knows the functions of a package's `__main__`.
    with ProcessPoolExecutor(3, mp_context=get_context("fork")) as pool:
        results = list(pool.map(partial(_play, options.rounds), options.seeds))
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
