"""Runs the checks that the arguments name, or all."""

import signal
import sys
import time
from contextlib import ExitStack

from . import (
    aws,
    certificates,
    company,
    deployment,
    fallback,
    file,
    fleet,
    programs,
    reference,
    sdks,
    secrets,
    troubles,
)
from .stage import Stage

CHECKS = {
    "programs": programs.check,
    "sdks": sdks.check,
    "aws": aws.check,
    "fleet": fleet.check,
    "troubles": troubles.check,
    "fallback": fallback.check,
    "yielding": fallback.check_yielding,
    "file": file.check,
    "reloads": file.check_reloads,
    "token": file.check_token,
    "company": company.check,
    "certificates": certificates.check,
    "secrets": secrets.check,
    "slow-upload": troubles.check_slow_upload,
    "systemd": deployment.check_unit,
    "kubernetes": deployment.check_manifest,
    "reference": reference.check,
}


def main() -> None:
    names = sys.argv[1:] or list(CHECKS)
    if unknown := set(names) - set(CHECKS):
        sys.exit(f"{', '.join(sorted(unknown))}: the checks are {', '.join(CHECKS)}")
    # The servers must also end if a signal ends this process.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as servers:
        stage = Stage(servers)
        for name in names:
            began = time.monotonic()
            CHECKS[name](stage)
            print(f"{name}: ok ({time.monotonic() - began:.1f} s)", flush=True)


if __name__ == "__main__":
    main()
