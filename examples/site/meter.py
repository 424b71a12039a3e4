"""The energy meter of the demo site: Modbus RTU unit 1, on a TCP port that QEMU connects to a serial adapter.

Usage: meter.py PORT

Its input registers are the voltage in V (0, float32), the power in W (2, int32), the energy in Wh (4, uint32) and the
frequency in hundredths of a hertz (6, uint16).
"""

import asyncio
import math
import struct
import sys
import time

from pymodbus import FramerType
from pymodbus.server import ModbusTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice

REGISTERS = 7
STARTED = time.monotonic()


async def measure(
    _function: int,
    _start: int,
    _address: int,
    _count: int,
    registers: list[int],
    _written: list[int] | list[bool] | None,
) -> None:
    """Updates the registers before each request."""
    seconds = time.monotonic() - STARTED
    voltage = 230 + 2 * math.sin(seconds / 7)
    power = 3600 + 500 * math.sin(seconds / 30)
    energy = (3600 * seconds + 500 * 30 * (1 - math.cos(seconds / 30))) / 3600
    frequency = 5000 + 3 * math.sin(seconds / 11)

    packed = struct.pack(">fiIH", round(voltage, 1), round(power), round(energy), round(frequency))
    registers[:REGISTERS] = struct.unpack(f">{REGISTERS}H", packed)


async def serve(port: int) -> None:
    """Serves the meter until the process is killed."""
    block = SimData(0, count=REGISTERS, datatype=DataType.REGISTERS)
    meter = SimDevice(1, simdata=[block], action=measure)
    server = ModbusTcpServer(meter, framer=FramerType.RTU, address=("127.0.0.1", port))

    await server.serve_forever(background=True)
    print("listening", flush=True)
    await asyncio.Event().wait()


asyncio.run(serve(int(sys.argv[1])))
