"""The description of Kubernetes types that the readers produce and the writers consume."""

from dataclasses import dataclass, field
from typing import Any, Literal

META = "io.k8s.apimachinery.pkg.apis.meta.v1."

Json = dict[str, Any]


@dataclass
class Field:
    """A field of a struct."""

    #: Name in JSON. It is empty for a struct whose fields JSON inlines.
    name: str
    #: Protobuf field number, or 0 if protobuf does not encode the field.
    number: int
    #: `string`, `bool`, `int32`, `int64`, `bytes`, `strings` (a list in a message), or the name of a struct.
    item: str
    container: Literal["", "list", "map"] = ""
    #: Whether Go's JSON encoder writes the zero value. It does for pointers and for fields without `omitempty`.
    keeps_zero: bool = True
    #: The `x-kubernetes-*` extensions of the field's schema.
    extensions: Json = field(default_factory=dict)
    description: str = ""
    #: Whether the Go type is a pointer.
    is_pointer: bool = False
    #: Whether the JSON tag has `omitempty`.
    omits_empty: bool = True
    #: Whether the JSON tag has `omitzero`.
    omits_zero: bool = False
    #: The value of the marker `+default`, as JSON.
    default: str = ""


@dataclass
class Struct:
    """A struct, named as in OpenAPI: `io.k8s.api.core.v1.Pod`."""

    name: str
    description: str = ""
    fields: list[Field] = field(default_factory=list)
    #: Whether server-side apply treats the struct as one value.
    is_atomic: bool = False
