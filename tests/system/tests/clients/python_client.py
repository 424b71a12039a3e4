"""Uses an agent as programs use the Python client. The argument is the address without authentication."""

import datetime
import sys

import websocket
from kubernetes import client, config, dynamic, stream, watch

TIMEOUT = 120

config.load_kube_config()
core = client.CoreV1Api()
assert "kube-public" in [namespace.metadata.name for namespace in core.list_namespace().items]
assert len(core.list_node(field_selector="spec.unschedulable=false").items) == 1

# A model has no kind unless the program sets one.
container = client.V1Container(name="app", image="busybox", command=["sh", "-c", "echo hello; sleep 100000"])
pod = client.V1Pod(metadata=client.V1ObjectMeta(name="web"), spec=client.V1PodSpec(containers=[container]))
assert core.create_namespaced_pod("default", pod).kind == "Pod"
changes = watch.Watch().stream(core.list_namespaced_pod, "default", timeout_seconds=TIMEOUT)
assert any(change["object"].status.phase == "Running" for change in changes)
core.patch_namespaced_pod("web", "default", {"metadata": {"labels": {"app": "web"}}})
assert len(core.list_namespaced_pod("default", label_selector="app=web", watch=False).items) == 1
assert next(watch.Watch().stream(core.read_namespaced_pod_log, "web", "default")) == "hello"
assert "hello" in core.read_namespaced_pod_log("web", "default", follow=False, previous=False)

command = ["sh", "-c", "echo out; exit 3"]
exec_api = client.CoreV1Api(client.ApiClient())
session = stream.stream(
    exec_api.connect_get_namespaced_pod_exec,
    "web",
    "default",
    command=command,
    stdin=False,
    stdout=True,
    stderr=True,
    tty=False,
    _preload_content=False,
)
session.run_forever(timeout=TIMEOUT)
assert (session.read_stdout(), session.returncode) == ("out\n", 3)

event = client.EventsV1Event(
    metadata=client.V1ObjectMeta(name="measured"),
    event_time=datetime.datetime(2026, 1, 1, microsecond=1, tzinfo=datetime.timezone.utc),
    type="Normal",
    action="Read",
    reason="Measured",
    note="21 degrees",
    reporting_controller="example.com/sensor",
    reporting_instance="one",
    regarding=client.V1ObjectReference(kind="Pod", namespace="default", name="web"),
)
client.EventsV1Api().create_namespaced_event("default", event)
assert core.read_namespaced_event("measured", "default").message == "21 degrees"

pods = dynamic.DynamicClient(client.ApiClient()).resources.get(api_version="v1", kind="Pod")
assert pods.get(name="web", namespace="default").metadata.labels.app == "web"

# A dashboard's page has another origin. It may connect with a token, but not to the port without authentication.
settings = client.Configuration.get_default_copy()
token = next(iter(settings.api_key.values()))
path, origin = "/api/v1/namespaces/default/pods/web/log", "https://dashboard.example"
log = websocket.create_connection(
    settings.host.replace("https", "wss") + path,
    origin=origin,
    header={"Authorization": token},
    subprotocols=["binary.k8s.io"],
    sslopt={"ca_certs": settings.ssl_ca_cert, "server_hostname": settings.tls_server_name},
    timeout=TIMEOUT,
)
assert [log.recv(), log.recv()] == [b"", b"hello\n"]
try:
    websocket.create_connection(f"ws://{sys.argv[1]}{path}", origin=origin, timeout=TIMEOUT)
    raise AssertionError("the port without authentication accepted another origin")
except websocket.WebSocketBadStatusException as error:
    assert error.status_code == 403

core.delete_namespaced_pod("web", "default", grace_period_seconds=0)
assert core.list_namespaced_pod("default").items == []
print("done")
