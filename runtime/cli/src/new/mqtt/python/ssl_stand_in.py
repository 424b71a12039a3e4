"""Replaces `ssl`, which Python lacks on WASI, with the names that paho-mqtt and pymodbus need for plain sockets.

It provides no TLS, and an attempt to use TLS raises an error. The node adds TLS instead; see pod-tls.yaml.
"""

# Imported first, so that asyncio finds no `ssl` and turns off its own support.
import asyncio  # noqa: F401
import sys
from typing import NoReturn

CERT_NONE = 0
CERT_REQUIRED = 2
PROTOCOL_TLS_CLIENT = 16


class SSLError(OSError):
    pass


class SSLWantReadError(SSLError):
    pass


class SSLWantWriteError(SSLError):
    pass


def create_default_context(*_arguments: object, **_options: object) -> NoReturn:
    raise NotImplementedError("Python has no TLS on WASI; use a plain socket and the pod annotation husk.dev/tls")


class SSLContext:
    """A context that cannot be used. pymodbus creates one when it is imported."""

    def __init__(self, _protocol: int = PROTOCOL_TLS_CLIENT) -> None:
        pass

    load_cert_chain = load_default_certs = load_verify_locations = wrap_socket = create_default_context


sys.modules["ssl"] = sys.modules[__name__]
