"""Generates a case from a seed: a healthy pod, one story that happens to it, and its deletion.

The kubelet falls behind by a second or more at each step, so two independent faults, or a request at a fixed time,
would race. A story therefore has one chain of causes, and times each request from a step of that chain.
"""

from collections.abc import Callable
from random import Random

from pods import GRACE_PERIODS, POLICIES, SETTLE, UNMOUNTABLE_VOLUMES, Container, Json, Pod, Role, healthy_pod

# A story changes a pod, and returns the moment of its deletion.
Story = Callable[[Random, Pod], Json]


def generate(seed: int) -> Json:
    """Returns the case of a seed."""
    rng = Random(seed)
    story = STORIES[seed % len(STORIES)]
    pod = healthy_pod(rng, f"{story.__name__.replace('_', '-')}-{seed}")

    moment = story(rng, pod)
    options = {"gracePeriodSeconds": rng.choice(GRACE_PERIODS)} if rng.random() < 0.3 else {}
    pod.delete(moment, **options)
    return pod.to_json()


def pick(rng: Random, pod: Pod, *roles: Role) -> Container:
    """Returns the container that a story is about, and lets the pod finish starting before that container fails."""
    chosen = rng.choice(pod.with_role(*roles))
    position = pod.containers.index(chosen)
    if chosen.role == "sidecar":
        pod.containers[position + 1 :] = pod.with_role("app")
    if chosen.role != "init":
        for container in [chosen, *pod.with_role("app")]:
            container.start_plainly()
    return chosen


def only_app(pod: Pod) -> Container:
    """Reduces a pod to one container, which starts when the timers of the kubelet's probes do."""
    app = pod.containers[-1]
    app.start_plainly()
    pod.containers = [app]
    return app


def later(moment: Json, seconds: float) -> Json:
    return moment | {"seconds": moment["seconds"] + seconds}


def after_last_exit(pod: Pod, container: Container, index: int) -> Json:
    """Returns a moment by which the sidecars have stopped, in case that exit ends the pod."""
    stopping = pod.spec["terminationGracePeriodSeconds"] + 2 if pod.with_role("sidecar") else 0
    return container.after("exit", index, stopping + 9)


def restarts(pod: Pod, container: Container, code: int) -> bool:
    """Predicts a restart. This only selects moments that will occur; it is not an expectation of the test."""
    if container.role == "init" and code == 0:
        return False
    for rule in container.spec.get("restartPolicyRules", []):
        if (code in rule["exitCodes"]["values"]) == (rule["exitCodes"]["operator"] == "In"):
            return True
    policy = container.spec.get("restartPolicy", pod.spec["restartPolicy"])
    return policy == "Always" or (policy == "OnFailure" and code != 0)


def exit_repeatedly(rng: Random, pod: Pod, container: Container) -> Json:
    codes = rng.choices([1, 42] if container.role == "init" else [0, 1, 42, 42], k=rng.choice([1, 2, 2, 3]))
    container.script["runs"][:0] = [{"for": rng.randint(6, 9), "exit": code} for code in codes]
    for index, code in enumerate(codes):
        if not restarts(pod, container, code):
            return after_last_exit(pod, container, index)

    # The first restart has no back-off in which to delete the pod.
    if len(codes) > 1 and rng.random() < 0.4:
        return container.after("exit", len(codes) - 1, 7)
    return pod.settled() if container.role == "init" else container.after("start", len(codes))


def healthy(rng: Random, pod: Pod) -> Json:
    return later(pod.settled(), rng.randint(0, 30) / 10)


def crash(rng: Random, pod: Pod) -> Json:
    return exit_repeatedly(rng, pod, pick(rng, pod, "init", "sidecar", "app"))


def restart_rule(rng: Random, pod: Pod) -> Json:
    container = pick(rng, pod, "init", "app")
    container.spec["restartPolicy"] = rng.choice(["Never", "OnFailure"] if container.role == "init" else POLICIES)
    if rng.random() < 0.7:
        codes = rng.choice([{"operator": "In", "values": [42]}, {"operator": "NotIn", "values": [0, 1]}])
        container.spec.update(restartPolicy="Never", restartPolicyRules=[{"action": "Restart", "exitCodes": codes}])
    return exit_repeatedly(rng, pod, container)


def job(rng: Random, pod: Pod) -> Json:
    pod.spec["restartPolicy"] = rng.choice(["Never", "OnFailure"])
    for position, app in enumerate(pod.with_role("app")):
        code = rng.choice([0, 3]) if pod.spec["restartPolicy"] == "Never" else 0
        app.script["runs"] = [{"for": 16 + SETTLE * position, "exit": code}]
    return after_last_exit(pod, pod.containers[-1], 0)


def probe_kill(rng: Random, pod: Pod) -> Json:
    container = pick(rng, pod, "sidecar", "app")
    kind = rng.choice(["startup", "liveness"])
    kills = rng.choice([1, 1, 2])
    fields = {"periodSeconds": rng.choice([2, 3]), "failureThreshold": rng.choice([3, 4])}
    if rng.random() < 0.3:
        fields["terminationGracePeriodSeconds"] = 6
        container.script["onStop"] = {"ignores": True}
    container.probe(kind, {"fails": [{"attempt": n} for n in range(kills)]}, **fields)

    # After a second kill and exit code 0, the kubelet's decision depends on whether it skips the back-off.
    if kills > 1 and container.script["onStop"].get("exit") == 0:
        container.script["onStop"]["exit"] = 1
    if not restarts(pod, container, 1):
        return after_last_exit(pod, container, 0)
    return container.after("start", kills, 10)


def first_probe(rng: Random, pod: Pod) -> Json:
    """A probe with a long period fails, times out, or succeeds just within its budget."""
    app = only_app(pod)
    period = rng.choice([6, 10])
    threshold = rng.choice([1, 2])
    delay = rng.choice([0, 0, 3, period + 3])
    budget = max(period, delay) + period * (threshold - 1)

    in_time = {"fails": [{"since": "start", "to": period * threshold - 2}]}
    scripts: list[Json] = [in_time, in_time, {"fails": [{}]}, {"takes": 3}]
    script = rng.choice(scripts)
    kind = rng.choice(["startup", "liveness"])
    app.probe(kind, script, periodSeconds=period, failureThreshold=threshold, initialDelaySeconds=delay)
    if script is in_time:
        return app.after("start", seconds=budget + period + 4)

    pod.spec["restartPolicy"] = "Never"
    return after_last_exit(pod, app, 0)


def readiness(rng: Random, pod: Pod) -> Json:
    """A container is ready, unready and ready again."""
    container = pick(rng, pod, "sidecar", "app")
    script = {"fails": [{"since": "start", "from": 9, "to": 21}]}
    thresholds = {"failureThreshold": rng.randint(1, 3), "successThreshold": rng.randint(1, 3)}
    container.probe("readiness", script, periodSeconds=2, **thresholds)
    return container.after("start", seconds=rng.choice([19, 33, 33]))


def first_readiness(rng: Random, pod: Pod) -> Json:
    app = only_app(pod)
    match rng.choice(["quick", "after startup", "slow", "delayed", "quick"]):
        case "quick":
            app.probe("readiness", {"fails": [{"since": "start", "to": 0.02}]}, periodSeconds=10)
        case "slow":
            app.probe("readiness", {"fails": [{"since": "start", "to": 4.5}]}, periodSeconds=10)
        case "delayed":
            app.probe("readiness", {}, periodSeconds=rng.choice([2, 10]), initialDelaySeconds=6)
        case _:
            app.probe("startup", {"fails": [{"since": "start", "to": 7}]}, periodSeconds=2, failureThreshold=9)
            app.probe("readiness", {}, periodSeconds=2, initialDelaySeconds=6)
    return app.after("start", seconds=19)


def hook_failure(rng: Random, pod: Pod) -> Json:
    app = pod.containers[-1]
    app.hook("postStart", {"takes": rng.choice([3, 5]), "fails": "scripted"})
    app.script["onStop"] = {"takes": rng.choice([0.1, 4]), "exit": 143}
    return app.after("exit", 1, 7) if restarts(pod, app, 143) else after_last_exit(pod, app, 0)


def pull_failure(rng: Random, pod: Pod) -> Json:
    container = pick(rng, pod, "init", "sidecar", "app")
    failures = rng.choice([1, 1, 2])
    container.script["image"] |= {"fails": failures, "message": "scripted"}
    if rng.random() < 0.35:
        return container.after("pull", failures - 1, 7)
    return container.after("start") if container.role == "app" else pod.settled()


def start_failure(rng: Random, pod: Pod) -> Json:
    container = pick(rng, pod, "init", "app")
    container.script["start"] = {"fails": 1, "message": "scripted"}
    if not restarts(pod, container, 128):
        return after_last_exit(pod, container, 0)
    return container.after("start") if container.role == "app" else pod.settled()


def early_deletion(rng: Random, pod: Pod) -> Json:
    """The pod is deleted while an init container runs, or while a startup probe has yet to succeed."""
    container = rng.choice(pod.with_role("init", "sidecar") or pod.containers[-1:])
    container.start_plainly()
    if container.role == "init":
        container.script["runs"] = [{"for": 100}]
    else:
        container.probe("startup", {"fails": [{}]}, periodSeconds=2, failureThreshold=50)
    return container.after("start", seconds=rng.randint(50, 90) / 10)


def hook_deletion(rng: Random, pod: Pod) -> Json:
    """The pod is deleted during a postStart hook."""
    app = pod.containers[-1]
    app.hook("postStart", {"takes": 12})
    return app.after("start", seconds=rng.randint(30, 70) / 10)


def late_deletion(rng: Random, pod: Pod) -> Json:
    """The pod is deleted while it is already stopping, after a failed probe or the exit of its apps."""
    pod.spec.update(restartPolicy="Never", terminationGracePeriodSeconds=6)
    if sidecars := pod.with_role("sidecar"):
        job(rng, pod)
        stopping = sidecars[-1]
    else:
        stopping = only_app(pod)
        stopping.probe("liveness", {"fails": [{}]}, periodSeconds=2)

    stopping.spec.pop("lifecycle", None)
    stopping.script["onStop"] = {"ignores": True}
    return stopping.after("stop", seconds=rng.randint(10, 40) / 10)


def second_deletion(rng: Random, pod: Pod) -> Json:
    """Further deletions shorten the grace period."""
    app = only_app(pod)
    app.spec.pop("lifecycle", None)
    app.script["onStop"] = {"ignores": True}
    pod.delete(app.after("start"), gracePeriodSeconds=22)
    pod.delete(app.after("stop", seconds=2), gracePeriodSeconds=rng.choice([6, 10, 14]))
    return app.after("stop", seconds=3)


def new_image(rng: Random, pod: Pod) -> Json:
    container = pick(rng, pod, "sidecar", "app")
    image = container.spec["image"].replace(":1", ":2")
    pod.update(pod.settled(), {"image": {"container": container.name, "image": image}})
    return container.after("start", 1)


def unused_volume(rng: Random, pod: Pod) -> Json:
    pod.add_volume(rng, rng.choice(UNMOUNTABLE_VOLUMES), [])
    return pod.settled()


def missing_volume(rng: Random, pod: Pod) -> Json:
    """A volume that one container needs keeps all of them from starting."""
    pod.add_volume(rng, rng.choice(UNMOUNTABLE_VOLUMES), [rng.choice(pod.containers)])
    return {"container": "pod", "step": "apply", "index": 0, "seconds": 12}


def resize(rng: Random, pod: Pod) -> Json:
    """A resize is deferred or infeasible, or is granted while the container waits for an init container or its image.

    The node has one CPU, of which another pod holds a part. The kubelet cannot resize a running container here, because
    it has no writable cgroups. Version 1.34 does not resize pods that have pod-level resources.
    """
    is_granted = rng.random() < 0.5
    resized = pick(rng, pod, "app") if is_granted else pick(rng, pod, "sidecar", "app")
    resized.spec["resources"] = {"requests": {"cpu": "10m"}}
    pod.spec.pop("resources", None)

    def request(when: Json, requests: Json) -> None:
        pod.update(when, {"resources": {"container": resized.name, "requests": requests}})

    if not is_granted:
        # Beside the requests of other containers, a whole CPU is infeasible.
        running = pod.settled()
        request(running, {"cpu": rng.choice(["1", "2"])})
        if rng.random() < 0.5:
            request(later(running, SETTLE), {"cpu": "10m"})
        return later(running, 2 * SETTLE)

    requests = rng.choice([{"cpu": "5m"}, {"cpu": "20m"}, {"cpu": "10m", "memory": "8Mi"}])
    if inits := pod.with_role("init"):
        inits[0].script["runs"] = [{"for": 10}]
        request(inits[0].after("start", seconds=4), requests)
    else:
        resized.script["image"] |= {"fails": 1, "message": "scripted"}
        request(resized.after("pull", seconds=4), requests)
    return resized.after("start")


# Seeds cycle through this list, in which the stories with many variants occur more than once.
STORIES: list[Story] = [
    *[healthy, crash, restart_rule, probe_kill, first_probe, pull_failure, early_deletion, resize] * 2,
    *[crash, job, readiness, first_readiness, hook_failure, start_failure, new_image],
    *[hook_deletion, late_deletion, second_deletion, unused_volume, missing_volume],
]
