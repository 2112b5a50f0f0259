"""Reads the certificates of a client."""

import ssl

from .._errors import ConfigError
from .._settings import Settings


def check_tls(settings: Settings) -> None:
    """Raises `ConfigError` if a PEM file is unusable, or if a certificate would stay unused."""
    if any(endpoint.tls for endpoint in settings.endpoints):
        read_tls(settings)
    elif settings.endpoints and settings.cert:
        raise ConfigError("a certificate needs an encrypted connection: set BRAMA_CA, or use https://")


def read_tls(settings: Settings) -> ssl.SSLContext:
    """Reads the files again, so that a new connection gets renewed ones. Raises `ConfigError`."""
    try:
        context = ssl.create_default_context(cafile=settings.ca)
        if settings.cert:
            context.load_cert_chain(settings.cert, settings.key)
    except OSError as error:
        files = ", ".join(str(file) for file in (settings.ca, settings.cert, settings.key) if file)
        raise ConfigError(f"cannot use the PEM files {files}: {error}") from error
    return context
