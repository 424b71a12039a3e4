"""Plays cases.json on a kubelet, and writes every observation to raw.jsonl. Only isolate.sh may start this."""

import asyncio
import contextlib
import json
import os
import threading
import time
from collections import defaultdict

import cri
from cluster import CRI_SOCKET, KUBE_BIN, NODE, WORK, Cluster
from pods import CONFIG_MAP, Json
from scripted_runtime import Runtime

PODS = "namespaces/default/pods"
# Seconds between two pods. In a burst, the kubelet notices changes seconds late.
STAGGER = 1.13
# The kubelet adds jitter to probes whose period exceeds its own age.
WARM_UP = 15
# Seconds after which a step that has not occurred is no longer awaited. The pod is recorded nevertheless.
STEP_TIMEOUT = 180
# Seconds within which the containers of a pod stop after a forced deletion has removed its object.
AFTERMATH = 20
# This pod holds a part of the node's CPU, so that a resize to all of it is deferred.
BALLAST: Json = {
    "name": "ballast",
    "spec": {
        "containers": [
            {"name": "app", "image": "example.test/ballast/app:1", "resources": {"requests": {"cpu": "100m"}}}
        ]
    },
    "scripts": {"app": {"image": {"takes": 0}, "runs": [{}]}},
}


class Player:
    """Sends the requests of the cases, and logs the reactions."""

    def __init__(self) -> None:
        self.cluster = Cluster()
        self.raw = (WORK / "raw.jsonl").open("ab", buffering=0)
        # The times of the steps so far, by pod, container and the step's first word.
        self.steps: defaultdict[tuple[str, str, str], list[float]] = defaultdict(list)
        self.progress: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)

    def log(self, **fields: object) -> None:
        self.raw.write(json.dumps({"time": time.time(), **fields}).encode() + b"\n")

    def on_step(self, pod: str, container: str, step: str) -> None:
        self.log(pod=pod, container=container, step=step)
        self.steps[pod, container, step.split()[0]].append(time.time())
        self.progress[pod].set()

    def watch_pods(self, loop: asyncio.AbstractEventLoop) -> None:
        for line in self.cluster.open("GET", f"{PODS}?watch=1&resourceVersion=0&timeoutSeconds=86400"):
            change = json.loads(line)
            name = change["object"]["metadata"]["name"]
            self.log(pod=name, status=change["object"]["status"])
            if change["type"] == "DELETED":
                loop.call_soon_threadsafe(self.on_step, name, "pod", "gone")

    async def monitor(self, pods: asyncio.Future[list[None]]) -> None:
        """Logs how late a timer and a request to the API are, until all pods are gone."""
        while not pods.done():
            self.cluster.check_processes()
            due = time.time() + 0.5
            await asyncio.sleep(0.5)
            await self.cluster.request("GET", "namespaces/default")
            self.log(lag=time.time() - due)

    async def wait_until(self, pod: str, container: str, step: str, index: int = 0, seconds: float = 0) -> None:
        times = self.steps[pod, container, step]
        deadline = time.time() + STEP_TIMEOUT
        with contextlib.suppress(asyncio.TimeoutError):
            while len(times) <= index:
                self.progress[pod].clear()
                await asyncio.wait_for(self.progress[pod].wait(), deadline - time.time())
            await asyncio.sleep(times[index] + seconds - time.time())

    async def create(self, case: Json) -> None:
        spec = case["spec"] | {"nodeName": NODE, "dnsPolicy": "Default"}
        self.on_step(case["name"], "pod", "apply")
        await self.cluster.request("POST", PODS, {"metadata": {"name": case["name"]}, "spec": spec})

    async def update(self, case: Json, change: Json) -> None:
        [(kind, fields)] = change.items()
        name = fields["container"]
        is_app = any(container["name"] == name for container in case["spec"]["containers"])
        value = fields["image"] if kind == "image" else {"requests": fields["requests"]}
        patch = {"spec": {"containers" if is_app else "initContainers": [{"name": name, kind: value}]}}
        subresource = "" if kind == "image" else "/resize"

        self.on_step(case["name"], "pod", "apply")
        await self.cluster.request("PATCH", f"{PODS}/{case['name']}{subresource}", patch)

    async def delete(self, pod: str, **options: int) -> None:
        self.on_step(pod, "pod", "delete")
        await self.cluster.request("DELETE", f"{PODS}/{pod}", options)

    async def play(self, case: Json, delay: float) -> None:
        await asyncio.sleep(delay)
        await self.create(case)
        for fact in case["facts"]:
            await self.wait_until(case["name"], **fact["when"])
            if update := fact["what"].get("update"):
                await self.update(case, update["change"])
            else:
                await self.delete(**fact["what"]["delete"])
        await self.wait_until(case["name"], "pod", "gone", seconds=AFTERMATH)


async def main() -> None:
    cases = json.loads((WORK / "cases.json").read_text())
    player = Player()
    server = await cri.serve(Runtime([BALLAST, *cases], player.on_step), KUBE_BIN / "kubelet", CRI_SOCKET)
    player.log(version=await player.cluster.start())

    threading.Thread(target=player.watch_pods, args=[asyncio.get_running_loop()], daemon=True).start()
    await player.cluster.request("POST", "namespaces/default/configmaps", CONFIG_MAP)
    await player.create(BALLAST)
    await asyncio.sleep(WARM_UP)

    print(f"playing {len(cases)} pods, for about {len(cases) * STAGGER / 60 + 1:.0f} minutes", flush=True)
    pods = asyncio.gather(*(player.play(case, index * STAGGER) for index, case in enumerate(cases)))
    await asyncio.gather(pods, player.monitor(pods))
    await server.stop(0)


if __name__ == "__main__":
    if os.getpid() != 1:
        raise SystemExit("play.py is not isolated, and a kubelet changes kernel settings; run `cargo xtask kubelet`")
    asyncio.run(main())
