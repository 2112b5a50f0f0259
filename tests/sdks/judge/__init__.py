"""Calls a local server with real SDKs through each client. See tests/sdks/README.md."""
