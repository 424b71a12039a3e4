"""Condenses the logs of a run into one trace per pod.

A trace is a list of [milliseconds, subject, topic, value]. The subject is a container's name or "pod". The topic is
"step", "event", or a field of the status, which is listed when it changes. runtime/sim/tests/kubelet/replay.rs writes
Husk's traces in the same form.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from pods import Json

Entry = tuple[float, str, str, str]

UID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def read_lines(path: Path) -> Iterator[Json]:
    """Yields the complete JSON lines of a log."""
    with path.open() as lines:
        yield from (json.loads(line) for line in lines if line.startswith("{") and line.endswith("}\n"))


def words(fields: Json, *keys: str) -> str:
    return " ".join(str(fields[key]) for key in keys if fields.get(key, "") != "")


def state_text(state: Json) -> str:
    if "waiting" in state:
        return "waiting " + words(state["waiting"], "reason", "message")
    if "terminated" in state:
        return "terminated " + words(state["terminated"], "reason", "exitCode")
    return "running" if "running" in state else ""


def status_fields(status: Json) -> dict[tuple[str, str], str]:
    fields = {("pod", "phase"): words(status, "phase", "reason"), ("pod", "qosClass"): status["qosClass"]}
    for condition in status.get("conditions", []):
        fields["pod", condition["type"]] = words(condition, "status", "reason", "message")

    for container in status.get("initContainerStatuses", []) + status.get("containerStatuses", []):
        name = container["name"]
        fields[name, "state"] = state_text(container["state"])
        fields[name, "lastState"] = state_text(container["lastState"])
        fields[name, "allocatedResources"] = container.get("allocatedResources", {}).get("cpu", "")
        for key in ("ready", "started", "restartCount"):
            fields[name, key] = json.dumps(container.get(key, False))
    return fields


def traces(work: Path) -> dict[str, list[Entry]]:
    """Returns the trace of each pod."""
    entries: defaultdict[str, list[Entry]] = defaultdict(list)
    statuses: dict[str, dict[tuple[str, str], str]] = {}
    for row in read_lines(work / "raw.jsonl"):
        if "step" in row:
            entries[row["pod"]].append((row["time"], row["container"], "step", row["step"]))
        elif "status" in row:
            old = statuses.get(row["pod"], {})
            new = dict.fromkeys(old, "") | status_fields(row["status"])
            entries[row["pod"]] += [(row["time"], *key, text) for key, text in new.items() if text != old.get(key, "")]
            statuses[row["pod"]] = new

    for row in read_lines(work / "kubelet.log"):
        if row["msg"] == "Event occurred" and row["kind"] == "Pod":
            subject = row["fieldPath"].partition("{")[2].rstrip("}") or "pod"
            text = words(row, "type", "reason", "message")
            entries[row["object"]["name"]].append((row["ts"] / 1000, subject, "event", text))

    return {pod: from_creation(trace) for pod, trace in entries.items()}


def from_creation(trace: list[Entry]) -> list[Entry]:
    """Sorts a trace, counts its times from the pod's creation, and removes the pod's random uid."""
    origin = trace[0][0]
    return [
        (round((time - origin) * 1000), subject, topic, UID.sub("UID", value))
        for time, subject, topic, value in sorted(trace, key=lambda entry: entry[0])
    ]
