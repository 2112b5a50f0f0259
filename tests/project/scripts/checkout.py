"""A temporary repository with the project's scripts, and a cache of its own."""

import os
import shutil
import subprocess
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[3]


class Checkout:
    """Its first commit has today's version of the project's files that match `paths`."""

    def __init__(self, home: Path, *paths: str) -> None:
        self.home, self.folder = home, home / "a checkout"
        self.variables = {"HOME": str(home), "PATH": f"{home}/bin:/usr/bin:/bin"}
        self.variables |= {f"GIT_{role}_NAME": "test" for role in ("AUTHOR", "COMMITTER")}
        self.variables["EMAIL"] = "test@example.com"
        paths += (".ci", ".gitignore", "scripts", "tests/released/releases.txt")
        listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *paths]
        for name in os.fsdecode(subprocess.check_output(listing, cwd=PROJECT)).split("\0"):
            if (PROJECT / name).is_file():
                (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(PROJECT / name, self.folder / name)
        self.run("git init --quiet")
        self.commit()

    def run(self, command: str, code: int = 0) -> str:
        """Returns both outputs of a command, which must end with `code`."""
        with self.start(command) as process:
            output, _ = process.communicate(timeout=300)
        assert process.returncode == code, output
        return output

    def start(self, command: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            ["bash", "-c", command],
            cwd=self.folder,
            env=self.variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def commit(self) -> str:
        self.run("git add --all && git commit --quiet --allow-empty --message test")
        return self.run("git rev-parse --short=8 HEAD").strip()

    def read(self, name: str) -> str:
        return (self.folder / name).read_text()

    def write(self, name: str, text: str) -> None:
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)

    def install(self, program: str, script: str) -> None:
        """Puts a shell script first on the PATH."""
        self.write(f"../bin/{program}", f"#!/bin/sh\n{script}\n")
        (self.home / "bin" / program).chmod(0o755)
