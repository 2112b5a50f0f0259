"""The conformance suite of the clients; see ../README.md."""
