"""Serves the registers of examples/gateway/modbus.yaml as unit 1, and prints each write.

Usage: device.py tcp ADDRESS | device.py rtu SYMLINK

In RTU mode, SYMLINK is the client's serial port. Responses are damaged while the file SYMLINK.noise exists, and
every second read is lost while SYMLINK.loss exists. In TCP mode, port 4001 serves RTU frames.
"""

import asyncio
import itertools
import os
import sys
import tty
from pathlib import Path

from pymodbus import FramerType
from pymodbus.server import ModbusSerialServer, ModbusTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice

LIFETIME_SECONDS = 900


async def print_write(function, _start, address, _count, _registers, values):
    if values is not None:
        print(function, address, [int(value) for value in values], flush=True)


def device():
    coils = [SimData(0, values=[bit == 1 for bit in range(16)], datatype=DataType.BITS)]
    discrete = [SimData(0, values=[bit != 2 for bit in range(16)], datatype=DataType.BITS)]
    holding = [
        SimData(100, values=[1013, 8, 600, 0, 0], datatype=DataType.REGISTERS),
        SimData(200, values=[5000, 0x8000, 0, 0xFFFF, 0xABCD], datatype=DataType.REGISTERS),
    ]
    inputs = [
        SimData(0, values=230.1, datatype=DataType.FLOAT32),
        SimData(2, values=-1500, datatype=DataType.INT32),
        SimData(4, values=[0xD687, 0x0012], datatype=DataType.REGISTERS),
        SimData(6, values="EM-24 ", datatype=DataType.STRING),
    ]
    return SimDevice(1, simdata=(coils, discrete, holding, inputs), action=print_write)


def null_modem(link):
    """Connects two pseudo-terminals, points `link` at one and returns the path of the other."""
    client, client_port = os.openpty()
    server, server_port = os.openpty()
    tty.setraw(client_port)
    tty.setraw(server_port)
    losses = itertools.cycle([True, False])

    def forward_response():
        frame = bytearray(os.read(server, 256))
        if link.with_suffix(".noise").exists():
            frame[len(frame) // 2] ^= 1
        os.write(client, frame)

    def forward_request():
        # As on a real bus, a request to an absent unit gets no response.
        frame = os.read(client, 256)
        is_lost = link.with_suffix(".loss").exists() and frame[1] <= 4 and next(losses)
        if frame[0] == 1 and not is_lost:
            os.write(server, frame)

    asyncio.get_running_loop().add_reader(client, forward_request)
    asyncio.get_running_loop().add_reader(server, forward_response)
    link.symlink_to(os.ttyname(client_port))
    return os.ttyname(server_port)


async def main(mode, target):
    if mode == "tcp":
        server = ModbusTcpServer(device(), address=(target, 502))
        serial_server = ModbusTcpServer(device(), address=(target, 4001), framer=FramerType.RTU)
        await serial_server.serve_forever(background=True)
    else:
        server = ModbusSerialServer(device(), port=null_modem(Path(target)))

    await server.serve_forever(background=True)
    print("ready", flush=True)
    await asyncio.sleep(LIFETIME_SECONDS)


asyncio.run(main(*sys.argv[1:]))
