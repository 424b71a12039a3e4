"""Serves the Container Runtime Interface (CRI) over gRPC."""

import mmap
from pathlib import Path
from typing import Any

# These packages are installed only for a recording, and have no type annotations.
import grpc  # type: ignore[import-untyped, import-not-found, unused-ignore]
from google.protobuf import (  # type: ignore[import-untyped, import-not-found, unused-ignore]
    descriptor_pool,
    message_factory,
)

PROTO_FILE = b"staging/src/k8s.io/cri-api/pkg/apis/runtime/v1/api.proto"


class RpcError(Exception):
    """The failure of a call, with the name of a gRPC status code."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


def descriptor(kubelet: Path) -> bytes:
    """Returns the CRI's file descriptor from the kubelet's executable, so that both sides have the same version."""
    # A serialized descriptor starts with the file's name and ends with its syntax.
    first = b"\x0a" + bytes([len(PROTO_FILE)]) + PROTO_FILE
    last = b"\x62\x06proto3"
    with kubelet.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as program:
        start = program.find(first)
        if start < 0:
            raise RuntimeError(f"{kubelet} contains no descriptor of the CRI; use a kubelet of version 1.34")
        return program[start : program.find(last, start) + len(last)]


def handler(runtime: object, method: Any) -> Any:
    """Returns a handler that calls the runtime's method of the same name. Without one, the response is empty."""
    request_type = message_factory.GetMessageClass(method.input_type)
    response_type = message_factory.GetMessageClass(method.output_type)
    function = getattr(runtime, method.name, None)

    async def call(request: Any, context: Any) -> Any:
        try:
            fields = await function(request) if function else None
        except RpcError as error:
            return await context.abort(grpc.StatusCode[error.code], str(error))
        return response_type(**(fields or {}))

    return grpc.unary_unary_rpc_method_handler(call, request_type.FromString, response_type.SerializeToString)


async def serve(runtime: object, kubelet: Path, address: str) -> Any:
    """Starts and returns the server."""
    services = []
    for service in descriptor_pool.Default().AddSerializedFile(descriptor(kubelet)).services_by_name.values():
        methods = {method.name: handler(runtime, method) for method in service.methods if not method.server_streaming}
        services.append(grpc.method_handlers_generic_handler(service.full_name, methods))

    server = grpc.aio.server(handlers=services)
    server.add_insecure_port(address)
    await server.start()
    return server
