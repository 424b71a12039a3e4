"""A container runtime that follows the scripts of a scenario instead of running containers."""

import asyncio
import contextlib
import math
import time
import uuid
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

from cri import RpcError
from pods import Json

T = TypeVar("T")

# Values of the CRI's enums PodSandboxState and ContainerState.
READY, NOT_READY = range(2)
CREATED, RUNNING, EXITED = range(3)
# The defaults of a scenario, in seconds.
SET_UP_TAKES = 0.1
START_TAKES = 0.05
KILLED = 137


@dataclass
class Instance:
    """One attempt of a container."""

    pod: str
    name: str
    attempt: int
    sandbox: str
    script: Json
    # The fields that lists and statuses share, and those that only a status has.
    summary: Json
    details: Json
    exited: asyncio.Event = field(default_factory=asyncio.Event)

    def is_running(self) -> bool:
        return bool(self.summary["state"] == RUNNING)

    def is_in(self, window: Json) -> bool:
        """Returns whether a probe's failure window is open. Its times count from the start of the instance."""
        age = (time.time_ns() - self.details["started_at"]) / 1e9
        is_open = window.get("from", 0) <= age < window.get("to", math.inf)
        return bool(is_open and window.get("attempt", self.attempt) == self.attempt)

    async def exits_within(self, seconds: float) -> bool:
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self.exited.wait(), seconds)
        return self.exited.is_set()


def find(table: dict[str, T], key: str) -> T:
    if key not in table:
        raise RpcError("NOT_FOUND", "not found")
    return table[key]


def select(summaries: list[Json], wanted: Any) -> list[Json]:
    """Applies the filter of a list request."""
    for key, value in wanted.label_selector.items():
        summaries = [summary for summary in summaries if summary["labels"].get(key) == value]
    if wanted.HasField("state"):
        summaries = [summary for summary in summaries if summary["state"] == wanted.state.state]
    return [summary for summary in summaries if wanted.id in ("", summary["id"])]


def new_summary(config: Any, state: int) -> Json:
    return {
        "id": uuid.uuid4().hex,
        "state": state,
        "metadata": config.metadata,
        "created_at": time.time_ns(),
        "labels": dict(config.labels),
        "annotations": dict(config.annotations),
    }


class Runtime:
    """The methods in CamelCase implement the CRI's calls. `on_step` receives a pod, a container and a step."""

    def __init__(self, cases: list[Json], on_step: Callable[[str, str, str], None]) -> None:
        self.scripts = {case["name"]: case["scripts"] for case in cases}
        self.on_step = on_step
        self.sandboxes: dict[str, Json] = {}
        self.instances: dict[str, Instance] = {}
        self.images: set[str] = set()
        self.pulls: Counter[str] = Counter()

    def exit(self, instance: Instance, code: int, reason: str = "Error") -> None:
        if instance.exited.is_set():
            return
        instance.summary["state"] = EXITED
        instance.details.update(finished_at=time.time_ns(), exit_code=code, reason=reason if code else "Completed")
        instance.exited.set()
        self.on_step(instance.pod, instance.name, f"exit {code}")

    async def Version(self, request: Any) -> Json:
        return {"version": "0.1.0", "runtime_name": "script", "runtime_version": "1.0.0", "runtime_api_version": "v1"}

    async def Status(self, request: Any) -> Json:
        return {"status": {"conditions": [{"type": kind, "status": True} for kind in ("RuntimeReady", "NetworkReady")]}}

    async def RuntimeConfig(self, request: Any) -> Json:
        return {"linux": {"cgroup_driver": "CGROUPFS"}}

    async def ImageFsInfo(self, request: Any) -> Json:
        file_system = {"mountpoint": "/var/lib/kubelet"}
        usage = [{"timestamp": time.time_ns(), "fs_id": file_system, "used_bytes": {}, "inodes_used": {}}]
        return {"image_filesystems": usage, "container_filesystems": usage}

    async def ImageStatus(self, request: Any) -> Json:
        image = request.image.image
        return {"image": {"id": image, "size": 1}} if image in self.images else {}

    async def PullImage(self, request: Any) -> Json:
        image = request.image.image
        if image in self.images:
            return {"image_ref": image}

        _, pod, container = image.partition(":")[0].split("/")
        script = self.scripts[pod][container]["image"]
        await asyncio.sleep(script["takes"])
        self.pulls[image] += 1
        if self.pulls[image] <= script.get("fails", 0):
            self.on_step(pod, container, "pull failed")
            raise RpcError("UNKNOWN", script["message"])

        self.images.add(image)
        self.on_step(pod, container, "pull")
        return {"image_ref": image}

    async def RunPodSandbox(self, request: Any) -> Json:
        await asyncio.sleep(SET_UP_TAKES)
        summary = new_summary(request.config, READY)
        self.sandboxes[summary["id"]] = summary
        return {"pod_sandbox_id": summary["id"]}

    async def StopPodSandbox(self, request: Any) -> None:
        for instance in self.instances.values():
            if instance.sandbox == request.pod_sandbox_id:
                self.exit(instance, KILLED)
        self.sandboxes.get(request.pod_sandbox_id, {})["state"] = NOT_READY

    async def RemovePodSandbox(self, request: Any) -> None:
        self.sandboxes.pop(request.pod_sandbox_id, None)

    async def PodSandboxStatus(self, request: Any) -> Json:
        details: Json = {"network": {"ip": "192.0.2.2"}, "linux": {"namespaces": {"options": {}}}}
        return {"status": find(self.sandboxes, request.pod_sandbox_id) | details}

    async def ListPodSandbox(self, request: Any) -> Json:
        return {"items": select(list(self.sandboxes.values()), request.filter)}

    async def CreateContainer(self, request: Any) -> Json:
        config = request.config
        log = Path(request.sandbox_config.log_directory, config.log_path)
        log.touch()

        pod = request.sandbox_config.metadata.name
        summary = new_summary(config, CREATED) | {"image": config.image, "image_ref": config.image.image}
        self.instances[summary["id"]] = Instance(
            pod=pod,
            name=config.metadata.name,
            attempt=config.metadata.attempt,
            sandbox=request.pod_sandbox_id,
            script=self.scripts[pod][config.metadata.name],
            summary=summary,
            details={"log_path": str(log), "resources": {"linux": config.linux.resources}},
        )
        return {"container_id": summary["id"]}

    async def StartContainer(self, request: Any) -> None:
        instance = find(self.instances, request.container_id)
        await asyncio.sleep(START_TAKES)
        start = instance.script.get("start", {})
        if instance.attempt < start.get("fails", 0):
            self.exit(instance, 128, "StartError")
            raise RpcError("UNKNOWN", start["message"])

        instance.summary["state"] = RUNNING
        instance.details["started_at"] = time.time_ns()
        self.on_step(instance.pod, instance.name, "start")

        runs = instance.script["runs"]
        run = runs[min(instance.attempt, len(runs) - 1)]
        if "for" in run:
            asyncio.get_running_loop().call_later(run["for"], self.exit, instance, run.get("exit", 0))

    async def StopContainer(self, request: Any) -> None:
        instance = self.instances.get(request.container_id)
        if not instance or not instance.is_running():
            return

        self.on_step(instance.pod, instance.name, f"stop {request.timeout}")
        script = instance.script["onStop"]
        if not script.get("ignores"):
            asyncio.get_running_loop().call_later(script["takes"], self.exit, instance, script["exit"])
        if not await instance.exits_within(request.timeout):
            self.exit(instance, KILLED)

    async def RemoveContainer(self, request: Any) -> None:
        if instance := self.instances.pop(request.container_id, None):
            self.exit(instance, KILLED)

    async def ListContainers(self, request: Any) -> Json:
        sandbox = request.filter.pod_sandbox_id
        instances = [instance for instance in self.instances.values() if sandbox in ("", instance.sandbox)]
        summaries = [instance.summary | {"pod_sandbox_id": instance.sandbox} for instance in instances]
        return {"containers": select(summaries, request.filter)}

    async def ContainerStatus(self, request: Any) -> Json:
        instance = find(self.instances, request.container_id)
        return {"status": instance.summary | instance.details}

    async def ExecSync(self, request: Any) -> Json:
        instance = find(self.instances, request.container_id)
        if not instance.is_running():
            raise RpcError("UNKNOWN", "container is not running")

        kind = request.cmd[0]
        if kind in ("postStart", "preStop"):
            script = instance.script["hooks"][kind]
            fails = "fails" in script
            self.on_step(instance.pod, instance.name, kind)
        else:
            script = instance.script["probes"][kind]
            fails = any(instance.is_in(window) for window in script.get("fails", []))

        takes = script.get("takes", 0)
        times_out = 0 < request.timeout < takes
        if takes and await instance.exits_within(request.timeout if times_out else takes):
            return {"exit_code": KILLED}
        if times_out:
            raise RpcError("DEADLINE_EXCEEDED", "timed out")
        return {"exit_code": int(fails)}
