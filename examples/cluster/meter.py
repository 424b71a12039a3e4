"""A Modbus TCP meter for trying the template `fleet`: unit 1, whose holding registers are the voltage and the energy.

Usage: meter.py ADDRESS PORT
"""

import asyncio
import contextlib
import struct
import sys
import time

READ_HOLDING = 3
ILLEGAL_FUNCTION = 1
ILLEGAL_ADDRESS = 2
STARTED = time.monotonic()


def respond(request: bytes) -> bytes:
    """Returns the response to a request, both without the header."""
    function = request[0]
    if function != READ_HOLDING:
        return bytes([function | 0x80, ILLEGAL_FUNCTION])

    address, count = struct.unpack(">HH", request[1:])
    registers = struct.pack(">HI", 2301, round(time.monotonic() - STARTED))
    data = registers[2 * address : 2 * (address + count)]
    if len(data) < 2 * count:
        return bytes([function | 0x80, ILLEGAL_ADDRESS])
    return bytes([function, len(data)]) + data


async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Serves one client, and ignores its requests for other units."""
    with contextlib.closing(writer), contextlib.suppress(EOFError, ConnectionError):
        while True:
            number, _, length, unit = struct.unpack(">HHHB", await reader.readexactly(7))
            response = respond(await reader.readexactly(length - 1))
            if unit == 1:
                writer.write(struct.pack(">HHHB", number, 0, len(response) + 1, unit) + response)
                await writer.drain()


async def serve(address: str, port: int) -> None:
    """Serves the meter until the process is killed."""
    server = await asyncio.start_server(handle, address, port)
    await server.serve_forever()


asyncio.run(serve(sys.argv[1], int(sys.argv[2])))
