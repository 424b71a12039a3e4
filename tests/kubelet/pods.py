"""Draws healthy pods, to which stories.py adds faults.

Each part of a stop takes either no time or 4 s. A grace period is either 2 s away from a multiple of 4 s, or so short
that the kubelet's minimum of 2 s applies. No exit therefore coincides with a deadline.
"""

from dataclasses import dataclass, field
from random import Random
from typing import Any, Literal

Json = dict[str, Any]
Role = Literal["init", "sidecar", "app"]

POLICIES = ("Always", "OnFailure", "Never")
GRACE_PERIODS = (0, 1, 6, 6, 10, 14)
# Seconds that a state lasts at least, so that a wrong status outlasts the tolerance of the comparison.
SETTLE = 6

# The only ConfigMap that exists. There are no Secrets, because the kubelet has no right to mount a tmpfs for them.
CONFIG_MAP: Json = {"metadata": {"name": "present"}, "data": {"key": "value"}}
MOUNTABLE_VOLUMES: list[Json] = [
    {"emptyDir": {}},
    {"configMap": {"name": "present"}},
    {"configMap": {"name": "absent", "optional": True}},
    {"configMap": {"name": "present", "items": [{"key": "absent", "path": "file"}], "optional": True}},
]
UNMOUNTABLE_VOLUMES: list[Json] = [
    {"configMap": {"name": "absent"}},
    {"configMap": {"name": "present", "items": [{"key": "absent", "path": "file"}]}},
    {"secret": {"secretName": "absent"}},
    {"hostPath": {"path": "/absent", "type": "Directory"}},
]

# The requests for CPU are small, because all pods of a run share one CPU.
CONTAINER_RESOURCES: list[Json] = [
    {"requests": {"cpu": "3m"}},
    {"requests": {"memory": "8Mi"}},
    {"limits": {"memory": "16Mi"}},
    {"requests": {"cpu": "3m", "memory": "8Mi"}, "limits": {"cpu": "20m", "memory": "16Mi"}},
    {"limits": {"cpu": "10m", "memory": "16Mi"}},
]
POD_RESOURCES: list[Json] = [
    {"requests": {"memory": "96Mi"}},
    {"limits": {"memory": "96Mi"}},
    {"limits": {"cpu": "50m", "memory": "96Mi"}},
]


@dataclass
class Container:
    """A container's spec, and its script in the format of docs/reference/cli.md#scenarios."""

    name: str
    role: Role
    spec: Json
    script: Json

    def probe(self, kind: str, script: Json, **fields: int) -> None:
        """Adds or replaces a probe. Its command is its kind, by which the runtime finds its script."""
        self.spec[f"{kind}Probe"] = {"exec": {"command": [kind]}, **fields}
        self.script.setdefault("probes", {})[kind] = script

    def hook(self, kind: str, script: Json) -> None:
        """Adds or replaces a hook."""
        self.spec.setdefault("lifecycle", {})[kind] = {"exec": {"command": [kind]}}
        self.script.setdefault("hooks", {})[kind] = script

    def start_plainly(self) -> None:
        """Removes the hook and the probe that delay the container's start."""
        self.spec.pop("startupProbe", None)
        self.spec.get("lifecycle", {}).pop("postStart", None)

    def after(self, step: str, index: int = 0, seconds: float = SETTLE) -> Json:
        """Returns the moment `seconds` after an occurrence of a step, counted from 0."""
        return {"container": self.name, "step": step, "index": index, "seconds": seconds}


@dataclass
class Pod:
    """A pod, and the requests that are sent for it after its creation."""

    name: str
    spec: Json
    containers: list[Container]
    facts: list[Json] = field(default_factory=list)

    def with_role(self, *roles: Role) -> list[Container]:
        return [container for container in self.containers if container.role in roles]

    def settled(self) -> Json:
        """Returns a moment at which every container of a healthy pod is ready."""
        return self.containers[-1].after("start", seconds=14)

    def add_volume(self, rng: Random, source: Json, users: list[Container]) -> None:
        volumes = self.spec.setdefault("volumes", [])
        name = f"volume{len(volumes)}"
        volumes.append({"name": name, **source})

        for container in users:
            options = {"readOnly": True} if rng.random() < 0.4 else {}
            container.spec.setdefault("volumeMounts", []).append({"name": name, "mountPath": f"/{name}", **options})

    def update(self, when: Json, change: Json) -> None:
        self.facts.append({"when": when, "what": {"update": {"pod": self.name, "change": change}}})

    def delete(self, when: Json, **options: int) -> None:
        self.facts.append({"when": when, "what": {"delete": {"pod": self.name, **options}}})

    def to_json(self) -> Json:
        lists = {
            "initContainers": [container.spec for container in self.with_role("init", "sidecar")],
            "containers": [container.spec for container in self.with_role("app")],
        }
        scripts = {container.name: container.script for container in self.containers}
        return {"name": self.name, "spec": self.spec | lists, "scripts": scripts, "facts": self.facts}


def healthy_pod(rng: Random, name: str) -> Pod:
    """Returns a pod whose init containers succeed, and whose other containers run until they are stopped."""
    before_apps: list[Role] = ["init", "sidecar"]
    roles = rng.choices(before_apps, k=rng.choice([0, 0, 1, 1, 2, 3]))
    roles.append("app")
    if rng.random() < 0.35:
        roles.append("app")

    spec = {"restartPolicy": rng.choice(POLICIES), "terminationGracePeriodSeconds": rng.choice(GRACE_PERIODS)}
    pod = Pod(name, spec, [healthy_container(rng, name, f"{role}{n}", role) for n, role in enumerate(roles)])
    if rng.random() < 0.15:
        pod.spec["resources"] = rng.choice(POD_RESOURCES)

    for _ in range(rng.choice([0, 0, 0, 1, 2])):
        users = [container for container in pod.containers if rng.random() < 0.5]
        pod.add_volume(rng, rng.choice(MOUNTABLE_VOLUMES if users else MOUNTABLE_VOLUMES + UNMOUNTABLE_VOLUMES), users)
    return pod


def healthy_container(rng: Random, pod: str, name: str, role: Role) -> Container:
    # No two containers share an image, so each has its own pull.
    spec: Json = {"name": name, "image": f"example.test/{pod}/{name}:1"}
    if role == "sidecar":
        spec["restartPolicy"] = "Always"
    if rng.random() < 0.2:
        spec["imagePullPolicy"] = "Always"
    if rng.random() < 0.3:
        spec["resources"] = rng.choice(CONTAINER_RESOURCES)

    exits = {"takes": rng.choice([0.1, 4]), "exit": rng.choice([0, 0, 1, 143])}
    script = {
        "image": {"takes": 0.01},
        "runs": [{"for": SETTLE} if role == "init" else {}],
        "onStop": {"ignores": True} if rng.random() < 0.15 else exits,
    }
    container = Container(name, role, spec, script)
    if role == "init":
        return container

    if rng.random() < 0.2:
        container.hook("postStart", {"takes": rng.choice([0, 5])})
    if rng.random() < 0.35:
        hooks: list[Json] = [{}, {"takes": 4}, {"takes": 4, "fails": "scripted"}, {"fails": "scripted"}, {"takes": 60}]
        container.hook("preStop", rng.choice(hooks))
    for kind, period in [("startup", 1), ("liveness", 5), ("readiness", 2)]:
        if rng.random() < 0.2:
            container.probe(kind, {}, periodSeconds=period)
    return container
