"""Prepares the sources of mdBook from the project's Markdown files, for scripts/site.

Usage: chapters.py OUTPUT [REFERENCE..], in the project's folder. A REFERENCE is a folder with the
API reference of one client, as HTML or as Markdown with a README.md.

The site has the pages that its two indexes list, and each file that one of its pages links to.
A linked source file or folder becomes a page too, so the site needs no address of a repository.
"""

import posixpath
import re
import shutil
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

HOME = "README.md"
CONTENTS = "docs/README.md"
# Lists its own chapters, so that the index of the manual needs only one link to them.
INTERNALS = "docs/internals/README.md"
# Names each reference as `target/reference/LANGUAGE/`, which the site turns into a link.
REFERENCES = "docs/reference/clients.md"
PICTURES = {".png", ".svg"}
# The names of highlight.js, where they differ from the file's suffix.
SYNTAX = {"ex": "elixir", "exs": "elixir", "proto": "plaintext", "txt": "plaintext"}

# Code comes first, because `f[T](x)` in code is no link.
CODE_OR_TARGET = re.compile(
    r"^ *(?P<fence>```+).*?^ *(?P=fence)"
    r"|(?P<ticks>`+)[^\n]*?(?P=ticks)"
    r"|(?<=\]\()(?P<path>[^()\s#:]+)(?=[#)])",
    re.MULTILINE | re.DOTALL,
)
PAGE_LINK = re.compile(r"\[([^]]+)\]\(([^()#]+\.md)\)")


class SiteError(Exception):
    """The project's pages do not make a site. The message says which one to correct."""


@dataclass
class Chapter:
    """An entry of the site's table of contents."""

    title: str
    # The path below the site's sources. Without one, the chapter only groups its children.
    page: str = ""
    children: list[Chapter] = field(default_factory=list)

    def lines(self, depth: int = 0) -> Iterator[str]:
        """Its lines in SUMMARY.md."""
        yield f"{'  ' * depth}- [{self.title}]({self.page})"
        for child in self.children:
            yield from child.lines(depth + 1)


class Site:
    """The folder of mdBook's sources. All paths are relative to the project's folder."""

    def __init__(self, output: Path) -> None:
        self.output = output
        self.listed = {HOME, CONTENTS}
        self.added: set[str] = set()

    def read_contents(self) -> dict[str, list[Chapter]]:
        """Returns the chapters under each heading of docs/README.md."""
        parts: dict[str, list[Chapter]] = {}
        for section in re.split(r"^## ", read(CONTENTS), flags=re.MULTILINE)[1:]:
            heading, _, text = section.partition("\n")
            parts[heading] = self.read_list(CONTENTS, text)
        if missing := {page.as_posix() for page in Path("docs").rglob("*.md")} - self.listed:
            raise SiteError(f"neither {CONTENTS} nor {INTERNALS} lists {', '.join(sorted(missing))}")
        return parts

    def read_list(self, index: str, text: str) -> list[Chapter]:
        """The first link of a list's item is a chapter. Its other links are that one's children."""
        chapters = []
        for item in (line for line in text.splitlines() if line.startswith("- ")):
            links = {resolve(index, target): title for title, target in PAGE_LINK.findall(item)}
            new = [Chapter(links[path], place(path)) for path in links if path not in self.listed]
            self.listed.update(links)
            if new:
                is_index = INTERNALS in links
                new[0].children = self.read_list(INTERNALS, read(INTERNALS)) if is_index else new[1:]
                chapters.append(new[0])
        return chapters

    def add(self, path: str) -> None:
        """Adds a file or folder, and all that it links to."""
        if path in self.added:
            return
        self.added.add(path)
        if path.endswith(".md"):
            self.write(place(path), CODE_OR_TARGET.sub(lambda match: self.follow(path, match), read(path)))
        elif Path(path).suffix in PICTURES:
            (self.output / place(path)).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, self.output / place(path))
        else:
            self.write(place(path), show_source(Path(path)))

    def follow(self, page: str, match: re.Match[str]) -> str:
        """Adds the target of a link, and returns its address on the site. Code stays as it is."""
        if match["path"] is None:
            return match[0]
        path = resolve(page, match["path"])
        self.add(path)
        return posixpath.relpath(place(path), posixpath.dirname(place(page)))

    def add_reference(self, folder: Path) -> list[Chapter]:
        """Copies a client's API reference, and links it. Returns its chapters if it is Markdown."""
        home = f"reference/{folder.name}"
        shutil.copytree(folder, self.output / home)
        is_html = (folder / "index.html").exists()
        first = f"{home}/index.html" if is_html else f"{home}/README.md"

        name, text = f"`target/{home}/`", (self.output / REFERENCES).read_text("utf-8")
        if name not in text:
            raise SiteError(f"{REFERENCES} does not name {name}")
        address = posixpath.relpath(first, posixpath.dirname(REFERENCES))
        self.write(REFERENCES, text.replace(name, f"[{name}]({address})"))
        if is_html:
            return []
        others = [page for page in sorted(folder.glob("*.md")) if page.name != "README.md"]
        children = [Chapter(title_of(page), f"{home}/{page.name}") for page in others]
        return [Chapter(title_of(folder / "README.md"), first, children)]

    def unlisted_chapters(self) -> list[Chapter]:
        """The pages and the source files that only links lead to."""
        paths = sorted(path for path in self.added - self.listed if Path(path).suffix not in PICTURES)
        pages = [Chapter(title_of(Path(path)), place(path)) for path in paths if path.endswith(".md")]
        sources = [Chapter(f"`{path}`", place(path)) for path in paths if not path.endswith(".md")]
        return [Chapter("Further pages", children=pages), Chapter("Source files", children=sources)]

    def write(self, page: str, text: str) -> None:
        (self.output / page).parent.mkdir(parents=True, exist_ok=True)
        (self.output / page).write_text(text, "utf-8")


def main(output: Path, references: list[Path]) -> None:
    site = Site(output)
    parts = site.read_contents()
    for path in sorted(site.listed):
        site.add(path)
    generated = [chapter for folder in references for chapter in site.add_reference(folder)]
    parts["Appendix"] = generated + site.unlisted_chapters()

    summary = ["# Summary", *(f"[{title_of(Path(path))}]({place(path)})" for path in (HOME, CONTENTS))]
    for heading, chapters in parts.items():
        summary += [f"# {heading}", "\n".join(line for chapter in chapters for line in chapter.lines())]
    site.write("SUMMARY.md", "\n\n".join(summary) + "\n")


def resolve(page: str, target: str) -> str:
    """The path that a link of `page` means. A folder with a README means that page."""
    path = posixpath.normpath(posixpath.join(posixpath.dirname(page), target))
    if path.startswith(("..", "/")) or not Path(path).exists():
        raise SiteError(f"{page} links to {target}, which is no file of the project")
    readme = Path(path, "README.md")
    return readme.as_posix() if readme.exists() else path


def place(path: str) -> str:
    """Where a file or folder of the project is among the site's sources."""
    # GitHub's action that uploads a site leaves out folders such as `.github`.
    path = re.sub(r"(^|/)\.(?=\w)", r"\1dot-", path)
    if path.endswith(".md") or Path(path).suffix in PICTURES:
        return re.sub(r"(^|/)README\.md$", r"\1index.md", path)
    return f"source/{path}.md"


def show_source(path: Path) -> str:
    """A page with a file, or with the files of a folder and the names of its folders."""
    blocks = [f"# `{path}`"]
    if path.is_file():
        blocks.append(code_block(path))
    else:
        entries = sorted(entry for entry in path.iterdir() if not is_generated(entry))
        if folders := [f"`{entry.name}`" for entry in entries if entry.is_dir()]:
            blocks.append(f"The repository also has these folders here: {', '.join(folders)}.")
        blocks += [f"## `{entry.name}`\n\n{code_block(entry)}" for entry in entries if entry.is_file()]
    return "\n\n".join(blocks) + "\n"


def is_generated(path: Path) -> bool:
    return path.name.startswith(".") or path.name in ("__pycache__", "node_modules", "target")


def code_block(file: Path) -> str:
    text = file.read_text("utf-8")
    fence = "```" + max(re.findall("`+", text), key=len, default="")
    suffix = file.suffix.removeprefix(".")
    return f"{fence}{SYNTAX.get(suffix, suffix)}\n{text.rstrip()}\n{fence}"


def title_of(page: Path) -> str:
    heading = re.search(r"^# (.+)", page.read_text("utf-8"), re.MULTILINE)
    if heading is None:
        raise SiteError(f"{page} has no title")
    return heading[1]


def read(path: str) -> str:
    return Path(path).read_text("utf-8")


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]), [Path(folder) for folder in sys.argv[2:]])
    except SiteError as error:
        sys.exit(f"error: {error}")
