"""Logs each change of an OPC UA variable. Usage: subscribe.wasm opc.tcp://HOST:PORT NODE_ID"""

import asyncio

# The component contains only the modules that are imported at build time. `socket` imports this one on first use.
import encodings.idna  # noqa: F401
import socket
import sys
from typing import Any

# This must precede asyncua.
import placeholders  # noqa: F401

# isort: split
from asyncua.client.client import Client
from asyncua.common.node import Node
from asyncua.ua import StatusChangeNotification
from asyncua.ua.uaerrors import UaError
from componentize_py_types import Err
from wit.exports.wasi.cli_v0_2 import Run, run

RETRY_SECONDS = 2
PUBLISHING_MILLISECONDS = 500


class EventLoop(asyncio.SelectorEventLoop):
    """Resolves names on the guest's only thread. asyncio would start another one."""

    async def getaddrinfo(self, host: bytes | str | None, port: bytes | str | int | None, **options: int) -> Any:
        return socket.getaddrinfo(host, port, **options)


class Handler:
    def datachange_notification(self, node: Node, value: object, _data: object) -> None:
        print(f"{node.nodeid.to_string()} = {value}", flush=True)

    def status_change_notification(self, notification: StatusChangeNotification) -> None:
        print(f"subscription: {notification.Status.name}", flush=True)


async def subscribe(url: str, node_id: str) -> None:
    """Logs the changes until the connection fails."""
    async with Client(url) as client:
        node = client.get_node_from_string(node_id)
        name = await node.read_browse_name()
        print(f"subscribing to {name.Name}", flush=True)

        subscription = await client.create_subscription(PUBLISHING_MILLISECONDS, Handler())
        await subscription.subscribe_data_change(node)
        while True:
            await asyncio.sleep(1)
            await client.check_connection()


async def main(url: str, node_id: str) -> None:
    while True:
        try:
            await subscribe(url, node_id)
        except (OSError, UaError) as error:
            print(f"{url}: {error!r}; retrying in {RETRY_SECONDS} s", file=sys.stderr, flush=True)
            await asyncio.sleep(RETRY_SECONDS)


@run.guest
class App(Run):
    def run(self) -> None:
        if len(sys.argv) != 3:
            print(__doc__, file=sys.stderr, flush=True)
            raise Err(None)

        EventLoop().run_until_complete(main(sys.argv[1], sys.argv[2]))
