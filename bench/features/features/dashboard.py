"""The requests with which the dashboard shows its first page. The browser's work is not counted."""

import posixpath
import re

from .api import Http
from .circuits import NAME
from .meter import Meter, at_least, count
from .process import RowError

# What the page asks again and again.
POLLS = [
    "/v1/circuits?selector.states=closed&conditions=down&conditions=limited&conditions=failing"
    "&consistency=local&page_size=1000",
    "/v1/traffic?limit=100&with_series=true",
    "/v1/nodes",
]
ONCE = ["/ui/session?path=/", "/v1/identity", "/v1/cluster", "/v1/incidents?since_ms=3600000&limit=1000"]
# The page searches and sorts by itself, so it reads all circuits.
STREAM = "/v1/watch"
# A file that the page or a script loads. A comment has its types in `import("./FILE")`.
LINK = re.compile(r'(?:href=|src=|from ?|URL\()"(\.{1,2}/[\w./-]+)"')


def first_page(meter: Meter, n: int) -> None:
    http = meter.cluster.http

    def load_files() -> int:
        files = _files(http)
        # If the page changes its requests, those above must follow.
        scripts = "".join(files.values())
        for path in [*POLLS, *ONCE, STREAM]:
            if path.partition("=")[0].removesuffix("?path") not in scripts:
                raise RowError(f"the page no longer asks for {path}")
        return len(files)

    def load_data() -> int:
        shown = count(NAME, http.stream(STREAM, "event: synced"))
        for path in ONCE + POLLS:
            http.json(path)
        return shown

    meter.read("dashboard: the files of the first page", load_files, at_least(30))
    meter.read("dashboard: the data of the first page", load_data, n)
    meter.read("dashboard: a refresh", lambda: len([http.json(path) for path in POLLS][-1]["nodes"]), 3, 3)


def _files(http: Http) -> dict[str, str]:
    files, wanted = {}, {"/"}
    while wanted:
        path = wanted.pop()
        files[path] = http.text(path)
        links = (posixpath.join(posixpath.dirname(path), link) for link in LINK.findall(files[path]))
        wanted |= set(map(posixpath.normpath, links)) - files.keys()
    return files
