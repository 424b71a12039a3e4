"""Generates schema.txt, openapi.txt.gz and examples.txt.gz for the kinds in kinds.txt. See README.md."""

import argparse
import gzip
import hashlib
import json
import re
import subprocess
import sys
from pathlib import Path

import crate_schemas
import field_table
from go_types import GoTypes
from model import META, Field, Json, Struct

HERE = Path(__file__).resolve().parent
#: Directory of the files that only the API server reads.
SERVER = HERE.parents[1] / "apiserver/schema"
#: Directory of the Kubernetes version in the crate k8s-openapi.
CRATE_MODULE = "v1_37"
REFERENCE = "#/components/schemas/"
LOCAL_REFERENCE = "io.k8s.api.core.v1.LocalObjectReference"

#: The OpenAPI schema of each type that is not an ordinary struct.
SCALARS: dict[str, Json] = {
    "string": {"type": "string"},
    "bytes": {"type": "string", "format": "byte"},
    "bool": {"type": "boolean"},
    "int32": {"type": "integer", "format": "int32"},
    "int64": {"type": "integer", "format": "int64"},
    "strings": {"type": "array", "items": {"type": "string"}},
}
SPECIAL_STRUCTS: dict[str, Json] = {
    META + "Time": {"type": "string", "format": "date-time"},
    META + "MicroTime": {"type": "string", "format": "date-time"},
    META + "FieldsV1": {"type": "object"},
    # Only the read-only metrics have durations.
    META + "Duration": {"type": "string"},
    "io.k8s.apimachinery.pkg.runtime.RawExtension": {"type": "object"},
    "io.k8s.apimachinery.pkg.api.resource.Quantity": {"oneOf": [{"type": "string"}, {"type": "number"}]},
    "io.k8s.apimachinery.pkg.util.intstr.IntOrString": {
        "format": "int-or-string",
        "oneOf": [{"type": "integer"}, {"type": "string"}],
    },
}


def rows(file: str) -> list[list[str]]:
    """Returns the words of each line of an input file, without comments."""
    lines = (HERE / file).read_text().splitlines()
    return [line.split() for line in lines if line.strip() and not line.startswith("#")]


class Types:
    """The structs of the served Kubernetes version: those of the Go sources, completed by additions.txt."""

    def __init__(self, go: GoTypes, schemas: dict[str, Json]) -> None:
        self.go = go
        self.schemas = schemas
        self.additions: dict[str, list[str]] = {}
        for names, *fields in rows("additions.txt"):
            package, _, short = names.rpartition(".")
            group, _, versions = package.partition(".")
            for version in versions.split(","):
                self.additions[f"io.k8s.api.{group}.{version}.{short}"] = fields
        self.structs: dict[str, Struct] = {}

    def struct(self, name: str) -> Struct:
        if name not in self.structs:
            struct = self.go.struct(name) or Struct(name)
            known = {field.name: field for field in struct.fields}
            for added in (self.added_field(name, text) for text in self.additions.get(name, [])):
                if added.name in known:
                    known[added.name].extensions = added.extensions | known[added.name].extensions
                else:
                    struct.fields.append(added)
            self.structs[name] = struct
        return self.structs[name]

    def added_field(self, struct: str, text: str) -> Field:
        """Parses a field of additions.txt, and takes its type from the crate's schema."""
        found = re.fullmatch(r"(\w+)=(\d+)(!?)(?::([\w,]+)(?::(\w+))?)?", text)
        if not found:
            raise ValueError(f"additions.txt: {text} is not a valid field of {struct}")
        field = Field(found[1], int(found[2]), "", keeps_zero=bool(found[3]))
        names = ["x-kubernetes-patch-strategy", "x-kubernetes-patch-merge-key"]
        field.extensions = {name: value for name, value in zip(names, found.group(4, 5)) if value}
        schema = self.schemas[struct]["properties"][field.name]
        if "items" in schema:
            field.container, schema = "list", schema["items"]
        elif "additionalProperties" in schema:
            field.container, schema = "map", schema["additionalProperties"]
        by_schema = (name for name, scalar in SCALARS.items() if scalar == without_description(schema))
        field.item = schema.get("ref") or next(by_schema)
        field.is_pointer = not field.container and (field.keeps_zero or "ref" in schema)
        return field

    def json_fields(self, name: str) -> list[Field]:
        """Returns the fields of a struct, with those of inlined structs."""
        groups = ([field] if field.name else self.json_fields(field.item) for field in self.struct(name).fields)
        return [field for group in groups for field in group]

    def tags(self, name: str) -> dict[str, str]:
        """Returns the protobuf number of each field. A field of an inlined struct has that struct's number first."""
        tags = {}
        for field in self.struct(name).fields:
            if field.item == META + "TypeMeta" or name.startswith("io.k8s.metrics."):
                continue
            if not field.number:
                raise ValueError(f"{name}.{field.name} has no protobuf field number")
            if field.name:
                tags[field.name] = str(field.number)
            else:
                tags |= {inner: f"{field.number}.{tag}" for inner, tag in self.tags(field.item).items()}
        return tags

    def reachable(self, roots: list[str]) -> list[str]:
        """Returns the sorted names of the ordinary structs that the roots contain, including the roots."""
        found, pending = set(), list(roots)
        while pending:
            name = pending.pop()
            if name not in found and name not in SCALARS and name not in SPECIAL_STRUCTS:
                found.add(name)
                pending += [field.item for field in self.struct(name).fields]
        return sorted(found)

    def missing_fields(self, name: str, is_kind: bool) -> list[str]:
        """Returns the fields that the crate has and whose numbers are unknown."""
        known = {field.name for field in self.json_fields(name)} | ({"apiVersion", "kind"} if is_kind else set())
        return [field for field in self.schemas.get(name, {}).get("properties", {}) if field not in known]


def without_description(schema: Json) -> Json:
    return {key: value for key, value in schema.items() if key != "description"}


def field_schema(field: Field, description: str) -> Json:
    schema = SCALARS[field.item] if field.item in SCALARS else {"$ref": REFERENCE + field.item}
    if field.container == "list":
        schema = {"type": "array", "items": schema}
    elif field.container == "map":
        schema = {"type": "object", "additionalProperties": schema}
    elif "$ref" in schema:
        # OpenAPI 3.0 ignores the siblings of `$ref`.
        schema = {"allOf": [schema]}
    return schema | field.extensions | ({"description": description} if description else {})


def struct_schema(types: Types, name: str, kind: str | None) -> Json:
    known = types.schemas.get(name, {})
    fields = types.json_fields(name)
    if kind and not any(field.name == "kind" for field in fields):
        fields += types.json_fields(META + "TypeMeta")
    properties = {}
    for field in fields:
        # The crate lacks the fields that the served version has removed.
        if not known or field.name in known.get("properties", {}):
            described = known.get("properties", {}).get(field.name, {})
            properties[field.name] = field_schema(field, described.get("description", field.description))
    schema: Json = {"type": "object", "description": known.get("description", types.struct(name).description)}
    if properties:
        schema["properties"] = properties
    # The crate marks `metadata` and the name of a local reference as required, but upstream does not.
    reference = types.struct(LOCAL_REFERENCE).fields[0]
    optional = {field.name for field in fields if field.name == "metadata" or field is reference}
    if required := [field for field in known.get("required", []) if field not in optional]:
        schema["required"] = required
    if kind:
        group, version, short = ["", *kind.split("/")][-3:]
        schema["x-kubernetes-group-version-kind"] = [{"group": group, "version": version, "kind": short}]
    return schema


def openapi_table(types: Types, kinds: dict[str, str]) -> str:
    """Returns the table that the API server's src/http/openapi/schemas.rs describes."""
    schemas = {name: struct_schema(types, name, kinds.get(name)) for name in types.reachable(list(kinds))}
    for name, schema in SPECIAL_STRUCTS.items():
        schemas[name] = schema | {"description": types.schemas.get(name, {}).get("description", "")}
    encode = json.JSONEncoder(sort_keys=True, separators=(",", ":")).encode
    return "".join(f"{name} {kinds.get(name, '-')} {encode(schemas[name])}\n" for name in sorted(schemas))


def examples(sources: Path, kinds: dict[str, str]) -> str:
    """Returns upstream's serialization fixtures. Each line has an object as protobuf in hexadecimal, and as JSON."""
    lines = []
    for kind in kinds.values():
        name = kind.replace("/", ".") if kind.count("/") == 2 else "core." + kind.replace("/", ".")
        protobuf, text = (sources / "api/testdata/HEAD" / f"{name}.{extension}" for extension in ["pb", "json"])
        if protobuf.exists():
            lines.append(f"{protobuf.read_bytes().hex()} {json.dumps(json.loads(text.read_text()))}\n")
    return "".join(lines)


def inputs_digest() -> str:
    """Returns the SHA-256 of the generator and its lists, with which a test detects outdated output."""
    files = sorted([*HERE.glob("*.py"), HERE / "additions.txt", HERE / "kinds.txt"])
    return hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()


def write_compressed(file: str, text: str) -> None:
    (SERVER / file).write_bytes(gzip.compress(text.encode(), mtime=0))


def crate_directory() -> Path:
    """Returns the sources of the workspace's version of k8s-openapi."""
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--format-version=1", "--locked"], cwd=HERE))
    crate = next(package for package in metadata["packages"] if package["name"] == "k8s-openapi")
    return Path(crate["manifest_path"]).parent


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sources", type=Path, help="directory with the Go modules api, apimachinery and metrics")
    parser.add_argument("--crate", type=Path, help="sources of the crate k8s-openapi (default: those that Cargo uses)")
    arguments = parser.parse_args()
    schemas = crate_schemas.read((arguments.crate or crate_directory()) / "src" / CRATE_MODULE)
    types = Types(GoTypes(arguments.sources), schemas)
    kinds = {
        f"io.k8s.{package}.{kind}": f"{api_version}/{kind}"
        for api_version, package, *names in rows("kinds.txt")
        for kind in names
    }
    names = types.reachable(list(kinds))
    if unknown := [name for name in names if name not in schemas and not types.go.struct(name)]:
        sys.exit(f"unknown types; correct kinds.txt: {' '.join(unknown)}")
    gaps = ((name, types.missing_fields(name, name in kinds)) for name in names)
    if missing := [f"{name} {' '.join(fields)}" for name, fields in gaps if fields]:
        sys.exit("fields without a number; use newer Go sources or extend additions.txt:\n" + "\n".join(missing))

    lines = [field_table.HEADER, f"# Inputs: {inputs_digest()}\n"]
    # Structs that are only ever inlined need no line.
    used = {field.item for name in names for field in types.json_fields(name)}
    for name in (name for name in names if name in used or name in kinds):
        fields = types.json_fields(name) + (types.json_fields(META + "TypeMeta") if name in kinds else [])
        row = field_table.Row(types.struct(name), kinds.get(name, "-"), fields, types.tags(name), schemas.get(name))
        lines.append(row.text(types.json_fields))
    (HERE / "schema.txt").write_text("".join(lines))
    write_compressed("openapi.txt.gz", openapi_table(types, kinds))
    write_compressed("examples.txt.gz", examples(arguments.sources, kinds))


if __name__ == "__main__":
    main()
