"""Condenses the logs of a run into one trace per pod, and the list of its statuses.

A trace is a list of [milliseconds, subject, topic, value]. The subject is a container's name or "pod". The topic is
"step", "event" or "stopTimeout". A status is [milliseconds, object]. The tests in runtime/sim/tests/kubelet turn its
fields into further entries, and write Husk's traces in the same form.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from pods import Json

Entry = tuple[float, str, str, str]

# Values that are random, with their replacements. Only their presence is compared.
RANDOM = [
    (re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"), "UID"),
    (re.compile(r"script://[0-9a-f]{32}"), "ID"),
    (re.compile(r"20[0-9-]{8}T[0-9:]{8}Z"), "TIME"),
]


def read_lines(path: Path) -> Iterator[Json]:
    """Yields the complete JSON lines of a log."""
    with path.open() as lines:
        yield from (json.loads(line) for line in lines if line.startswith("{") and line.endswith("}\n"))


def traces(work: Path) -> dict[str, Json]:
    """Returns the trace and the statuses of each pod."""
    entries: defaultdict[str, list[Entry]] = defaultdict(list)
    statuses: defaultdict[str, list[tuple[float, Json]]] = defaultdict(list)
    for row in read_lines(work / "raw.jsonl"):
        if row.get("step", "").startswith("stop "):
            entries[row["pod"]].append((row["time"], row["container"], "step", "stop"))
            entries[row["pod"]].append((row["time"], row["container"], "stopTimeout", row["step"].split()[1]))
        elif "step" in row:
            entries[row["pod"]].append((row["time"], row["container"], "step", row["step"]))
        elif "status" in row:
            statuses[row["pod"]].append((row["time"], row["status"]))

    for row in read_lines(work / "kubelet.log"):
        if row["msg"] == "Event occurred" and row["kind"] == "Pod":
            subject = row["fieldPath"].partition("{")[2].rstrip("}") or "pod"
            text = f"{row['type']} {row['reason']} {row['message']}".strip()
            entries[row["object"]["name"]].append((row["ts"] / 1000, subject, "event", text))

    return {pod: from_creation(trace, statuses[pod]) for pod, trace in entries.items()}


def from_creation(trace: list[Entry], statuses: list[tuple[float, Json]]) -> Json:
    """Sorts a trace, counts all times from the pod's creation, and replaces the random values."""
    origin = trace[0][0]
    ordered = sorted(trace, key=lambda entry: entry[0])
    text = json.dumps(
        {
            "trace": [(round((time - origin) * 1000), *rest) for time, *rest in ordered],
            "statuses": [(round((time - origin) * 1000), status) for time, status in statuses],
        }
    )

    for pattern, replacement in RANDOM:
        text = pattern.sub(replacement, text)
    condensed: Json = json.loads(text)
    return condensed
