"""Builds the program of a language with the client of a commit or of the work tree."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import time
from pathlib import Path

PROGRAMS = Path("tests/released/programs")
_KEPT_SECONDS = 86_400


def git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], check=True, stdout=subprocess.PIPE).stdout


def _files(folder: Path) -> list[Path]:
    names = git("ls-files", "-z", "--cached", "--others", "--exclude-standard", str(folder))
    return sorted(path for path in map(Path, names.decode().split("\0")) if path.is_file())


def build(builds: Path, language: str, commit: str | None) -> Path | None:
    """The program, or None without a toolchain. Without a commit, it has the work tree's client."""
    client = Path("clients", language)
    copied = [] if commit else _files(client)
    inputs = hashlib.sha256(git("rev-parse", f"{commit}:{client}") if commit else b"")
    for path in [*copied, *_files(PROGRAMS / language)]:
        inputs.update(bytes(path) + b"\0" + path.read_bytes())
    folder = builds / f"{language}-{inputs.hexdigest()[:16]}"
    source, output, complete = folder / "source", folder / "output", folder / "complete"

    builds.mkdir(parents=True, exist_ok=True)
    with (builds / f"{language}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for other in builds.glob(f"{language}-*"):
            if other.stat().st_mtime < time.time() - _KEPT_SECONDS:
                shutil.rmtree(other)
        if not complete.exists():
            shutil.rmtree(folder, ignore_errors=True)
            source.mkdir(parents=True)
            output.mkdir()
            if commit:
                subprocess.run(["tar", "-xC", source], input=git("archive", commit, str(client)), check=True)
            for path in copied:
                (source / path).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(path, source / path)
            subprocess.run([PROGRAMS / language / "build", source, output], check=True)
            if not (output / "program").exists():
                return None
            complete.touch()
        os.utime(folder)
    return output / "program"
