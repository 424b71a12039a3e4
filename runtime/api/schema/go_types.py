"""Reads structs from the Go sources of the modules k8s.io/api, k8s.io/apimachinery and k8s.io/metrics."""

import re
from pathlib import Path

from model import Field, Json, Struct

SCALARS = {"string", "bool", "int32", "int64"}
COMMENT = r"((?:^[ \t]*//.*\n|^\n)*)"
STRUCT = re.compile(COMMENT + r"^type (\w+) struct ?\{(?:\s*\}|(.*\n(?:.*\n)*?)\})", re.MULTILINE)
FIELD = re.compile(COMMENT + r"^\t(?:\w+ +)?([\w.*\[\]]+) +`(.*)`", re.MULTILINE)


class Package:
    """The type declarations of one Go package."""

    def __init__(self, directory: Path) -> None:
        #: The comment and body of each struct, and the imports of its file.
        self.structs: dict[str, tuple[str, str, dict[str, str]]] = {}
        #: The underlying type of each other type, and the imports of its file.
        self.named: dict[str, tuple[str, dict[str, str]]] = {}
        for file in sorted(directory.glob("*.go")):
            if file.name.endswith(("_test.go", ".pb.go")):
                continue
            text = file.read_text()
            found = re.findall(r'^(?:import |\t)(?:(\w+) )?"k8s\.io/(.*)"$', text, re.MULTILINE)
            imports = {alias or path.rpartition("/")[2]: path for alias, path in found}
            for comment, name, body in STRUCT.findall(text):
                self.structs[name] = (comment, body, imports)
            for name, underlying in re.findall(r"^type (\w+) (?:= )?([\w.*\[\]]+)\s*(?://.*)?$", text, re.MULTILINE):
                self.named[name] = (underlying, imports)


class GoTypes:
    """The packages under a directory that contains `api`, `apimachinery` and `metrics`."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.packages: dict[str, Package] = {}

    def struct(self, name: str) -> Struct | None:
        """Returns a struct by its OpenAPI name, if the sources declare it."""
        dotted, _, short = name.removeprefix("io.k8s.").rpartition(".")
        path = dotted.replace(".", "/")
        if short not in self.package(path).structs:
            return None
        comment, body, imports = self.package(path).structs[short]
        struct = Struct(name, description(comment), is_atomic="+structType=atomic" in comment)
        for comment, go_type, tag_text in FIELD.findall(body):
            tags = dict(re.findall(r'(\w+):"([^"]*)"', tag_text))
            json_name, *options = tags["json"].split(",")
            if json_name == "-":
                continue
            number = int(tags["protobuf"].split(",")[1]) if "protobuf" in tags else 0
            field = Field(json_name, number, "", description=description(comment))
            field.keeps_zero = go_type.startswith("*") or "omitempty" not in options
            field.is_pointer = go_type.startswith("*")
            field.omits_empty = "omitempty" in options
            field.omits_zero = "omitzero" in options
            field.default = next(iter(re.findall(r"// \+default=(\S+)", comment)), "")
            field.extensions = extensions(comment, tags)
            self.resolve(field, go_type, path, imports)
            struct.fields.append(field)
        return struct

    def package(self, path: str) -> Package:
        if path not in self.packages:
            self.packages[path] = Package(self.root / path)
        return self.packages[path]

    def resolve(self, field: Field, go_type: str, path: str, imports: dict[str, str]) -> None:
        """Sets the item type and the container of a field."""
        go_type = go_type.removeprefix("*")
        if go_type in SCALARS:
            field.item = go_type
        elif go_type == "[]byte":
            field.item = "bytes"
        elif go_type == "[]string" and field.container:
            field.item = "strings"
        elif go_type.startswith(("[]", "map[")):
            if field.container:
                raise ValueError(f"{path}: field {field.name} has nested containers, which are not supported")
            field.container = "list" if go_type.startswith("[]") else "map"
            self.resolve(field, go_type.partition("]")[2], path, imports)
        else:
            alias, _, name = go_type.rpartition(".")
            path = imports[alias] if alias else path
            if name in self.package(path).named:
                underlying, imports = self.package(path).named[name]
                self.resolve(field, underlying, path, imports)
            else:
                field.item = f"io.k8s.{path.replace('/', '.')}.{name}"


def description(comment: str) -> str:
    """Returns the last paragraph of comments without the markers."""
    lines = (line.strip().removeprefix("//").strip() for line in comment.strip().split("\n\n")[-1].splitlines())
    return " ".join(line for line in lines if line and not line.startswith("+"))


def extensions(comment: str, tags: dict[str, str]) -> Json:
    """Returns the OpenAPI extensions that the markers and tags of a field specify."""

    def markers(name: str) -> list[str]:
        return re.findall(rf"// \+{name}=(\S+)", comment)

    found = {
        "x-kubernetes-patch-strategy": tags.get("patchStrategy"),
        "x-kubernetes-patch-merge-key": tags.get("patchMergeKey"),
        "x-kubernetes-list-type": next(iter(markers("listType")), None),
        "x-kubernetes-list-map-keys": markers("listMapKey"),
        "x-kubernetes-map-type": next(iter(markers("(?:map|struct)Type")), None),
    }
    return {name: value for name, value in found.items() if value}
