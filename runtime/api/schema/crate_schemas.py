"""Reads the JSON schemas in the sources of the crate k8s-openapi, which have upstream's descriptions."""

import json
import re
from pathlib import Path

from model import Json

STRING = r'"(?:[^"\\]|\\.)*"'
REFERENCE = r"__gen\.subschema_for::<crate::([\w:]+)>\(\)"
DESCRIBED_REFERENCE = re.compile(rf"\(\{{\s*let mut schema_obj = {REFERENCE};(.*?)\n\s*schema_obj\n\s*\}}\)", re.DOTALL)


def read(directory: Path) -> dict[str, Json]:
    """Returns the schemas by OpenAPI name. A reference is written as `{"ref": NAME}`."""
    schemas = {}
    for file in sorted([*directory.glob("api/**/*.rs"), *directory.glob("apimachinery/**/*.rs")]):
        text = file.read_text()
        name = re.match(r"// Generated from definition (\S+)", text)
        body = re.search(r"json_schema!\((\{\n.*?\n        \})\)", text, re.DOTALL)
        if name and body:
            schemas[name[1]] = parse(body[1])
    return schemas


def parse(macro: str) -> Json:
    """Converts the argument of the macro `json_schema!` to JSON."""

    def name(path: str) -> str:
        return json.dumps("io.k8s." + path.replace("::", "."))

    def described(found: re.Match[str]) -> str:
        text = re.search(rf'"description"\.into\(\), ({STRING})', found[2])
        return f'{{"ref": {name(found[1])}, "description": {text[1] if text else json.dumps("")}}}'

    text = DESCRIBED_REFERENCE.sub(described, macro)
    text = re.sub(rf"\(?{REFERENCE}\)?", lambda found: f'{{"ref": {name(found[1])}}}', text)
    text = re.sub(r",(\n\s*[\]}])", r"\1", text)
    text = re.sub(r"\\u\{(\w+)\}", lambda found: chr(int(found[1], 16)), text)
    schema: Json = json.loads(text, strict=False)
    return schema
