"""The cost of each feature through each interface, on real nodes.

| file | purpose |
| --- | --- |
| `__main__` | the options, and the order of the work |
| `process`, `cluster`, `api` | run programs and nodes, and call them with HTTP and gRPC |
| `meter`, `table` | measure a row, and print all |
| `writes`, `reads`, `dashboard`, `proxy`, `data` | the rows of a cluster with many `circuits` |
| `past` | the rows of a cluster with days of history |
"""
