"""Calls a local server with real SDKs through each client. See tests/integrations/sdks/README.md."""
