"""Serves an OPC UA variable that alternates between VALUE + 0.25 and VALUE + 0.75.

Usage: opcua_server.py ADDRESS VALUE
"""

import asyncio
import sys

from asyncua import Server, ua

LIFETIME_SECONDS = 600


async def main(address: str, value: float) -> None:
    server = Server()
    await server.init()
    server.set_endpoint(f"opc.tcp://{address}:4840")
    server.set_security_policy([ua.SecurityPolicyType.NoSecurity])

    await server.register_namespace("urn:example:boiler")
    node_id = ua.NodeId.from_string("ns=2;s=Temperature")
    name = ua.QualifiedName.from_string("2:Boiler temperature")
    variable = await server.nodes.objects.add_variable_with_id(node_id, name, ua.Variant.from_python(value))

    async with server:
        for second in range(LIFETIME_SECONDS):
            await variable.write_value(value + 0.25 + second % 2 / 2)
            await asyncio.sleep(1)


asyncio.run(main(sys.argv[1], float(sys.argv[2])))
