# Gives the tests of 0.11.0 and earlier releases today's names of the private code that they use.
s/\.standing\b/.state/g
s/brama\._json\b/brama._base.wire/
s/brama\._(own_breaker|view)\b/brama._admission.\1/
s/, _link, _process, _search$/\nfrom brama._session import link as _link, node_search as _search, process as _process/
