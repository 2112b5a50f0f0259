"""Calls a local server with real SDKs through each client. See ../README.md."""
