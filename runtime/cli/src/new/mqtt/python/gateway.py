"""Polls a Modbus TCP device, publishes to `husk/POD/readings`, and logs the messages on `husk/POD/commands`."""

import json
import logging
import os
import time
from typing import NoReturn
from urllib.parse import urlsplit

from paho.mqtt.client import Client, ConnectFlags, DisconnectFlags, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion, MQTTErrorCode
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from pymodbus.client import ModbusTcpClient
from pymodbus.exceptions import ModbusException

INTERVAL_SECONDS = 1
KEEP_ALIVE_SECONDS = 30
# Maximum number of messages that wait in memory for the broker's acknowledgement.
QUEUE_LENGTH = 100

log = logging.getLogger("gateway")


class ConfigError(Exception):
    """An environment variable is missing or invalid."""


def read(device: ModbusTcpClient) -> dict[str, object]:
    """Returns one reading. Replace the registers with those of your device."""
    response = device.read_input_registers(0, count=2, device_id=1)
    if response.isError():
        raise ModbusException(f"the device returned exception {response.exception_code}")

    voltage = device.convert_from_registers(response.registers, device.DATATYPE.FLOAT32)
    return {"time": int(time.time()), "voltage": voltage}


def endpoint(variable: str, *schemes: str) -> tuple[str, int]:
    """Returns the host and the port of the URL in a variable. For `mqtts://`, checks that the node will add TLS."""
    forms = " or ".join(f"{scheme}://HOST:PORT" for scheme in schemes)
    invalid = ConfigError(f"{variable} is not valid; use {forms}")
    try:
        url = urlsplit(os.environ.get(variable, ""))
        if url.scheme not in schemes or not url.hostname or not url.port or "@" in url.netloc:
            raise invalid
    except ValueError:
        raise invalid from None

    # Husk sets HUSK_TLS to the destinations in the annotation.
    if url.scheme == "mqtts" and url.netloc.lower() not in os.environ.get("HUSK_TLS", "").lower().split(","):
        remedy = f"add {url.netloc} to the pod's annotation husk.dev/tls"
        raise ConfigError(f"{url.geturl()} would not be encrypted; {remedy}")
    return url.hostname, url.port


def mqtt_client(pod: str, host: str, port: int) -> Client:
    """Returns a client that is not connected yet."""

    def on_connect(client: Client, _data: None, _flags: ConnectFlags, code: ReasonCode, _: Properties | None) -> None:
        if code.is_failure:
            log.warning("%s:%s rejected the connection: %s", host, port, code)
        else:
            log.info("connected to %s:%s", host, port)
            client.subscribe(f"husk/{pod}/commands", qos=1)

    def on_disconnect(_: Client, _data: None, _flags: DisconnectFlags, code: ReasonCode, __: Properties | None) -> None:
        log.warning("disconnected from %s:%s: %s", host, port, code)

    def on_message(_client: Client, _data: None, message: MQTTMessage) -> None:
        log.info("command: %s", message.payload.decode(errors="replace"))

    client = Client(CallbackAPIVersion.VERSION2, client_id=pod)
    client.on_connect = on_connect
    client.on_disconnect = on_disconnect
    client.on_message = on_message
    client.max_queued_messages_set(QUEUE_LENGTH)
    client.connect_async(host, port, KEEP_ALIVE_SECONDS)
    return client


def publish_reading(device: ModbusTcpClient, client: Client, topic: str) -> None:
    try:
        reading = read(device)
    except (ModbusException, OSError) as error:
        log.warning("cannot read the device: %s", error)
        device.close()  # type: ignore[no-untyped-call]
        return

    if client.publish(topic, json.dumps(reading), qos=1).rc == MQTTErrorCode.MQTT_ERR_QUEUE_SIZE:
        log.warning("the queue is full; dropped a reading")


def serve_until(client: Client, deadline: float) -> None:
    """Connects if necessary, and exchanges packets with the broker. `loop_start` would need a thread."""
    if client.socket() is None:
        try:
            # This resolves the name again.
            client.reconnect()
        except OSError as error:
            log.warning("cannot connect to %s:%s: %s", client.host, client.port, error)

    # The client gets its turn even if a slow device has used up the interval.
    deadline = max(deadline, time.monotonic() + 0.1)
    while (remaining := deadline - time.monotonic()) > 0:
        if client.socket() is None or client.loop(remaining) != MQTTErrorCode.MQTT_ERR_SUCCESS:
            time.sleep(max(0, deadline - time.monotonic()))


def main() -> NoReturn:
    logging.basicConfig(level=logging.INFO, format="%(message)s")

    # Husk sets HOSTNAME to the name of the pod.
    pod = os.environ.get("HOSTNAME", "guest")
    client = mqtt_client(pod, *endpoint("MQTT_URL", "mqtt", "mqtts"))
    host, port = endpoint("MODBUS_URL", "tcp")
    # From pymodbus 3.17, this client starts a thread, which a guest cannot. requirements.txt names an earlier version.
    device = ModbusTcpClient(host, port=port, retries=0)

    while True:
        deadline = time.monotonic() + INTERVAL_SECONDS
        publish_reading(device, client, f"husk/{pod}/readings")
        serve_until(client, deadline)
