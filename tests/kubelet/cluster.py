"""Runs etcd, kube-apiserver and a kubelet inside the namespaces of isolate.sh."""

import asyncio
import contextlib
import json
import os
import secrets
import ssl
import subprocess
import urllib.request
from http.client import HTTPResponse
from pathlib import Path

from pods import Json

KUBE_BIN = Path(os.environ["KUBE_BIN"])
ETCD_BIN = Path(os.environ["ETCD_BIN"])
WORK = Path("/out")
NODE = "oracle"
ADDRESS = "192.0.2.1"
SERVER = f"https://{ADDRESS}:6443"
CRI_SOCKET = "unix:///tmp/cri.sock"
GATES = "--feature-gates=ContainerRestartRules=true"
START_TIMEOUT = 120

KUBELET_CONFIG = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "containerRuntimeEndpoint": CRI_SOCKET,
    # The kubelet has no privileges, and must not depend on the state of the host.
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "evictionHard": {"memory.available": "0%"},
    "makeIPTablesUtilChains": False,
    "protectKernelDefaults": True,
    "oomScoreAdj": 0,
    "failSwapOn": False,
    "failCgroupV1": False,
    "localStorageCapacityIsolation": False,
    "imageGCHighThresholdPercent": 100,
    "enableServer": False,
    "healthzPort": 0,
    "hairpinMode": "none",
    "volumePluginDir": "/tmp/plugins",
    # One CPU is allocatable on every machine.
    "systemReserved": {"cpu": str((os.cpu_count() or 1) - 1)},
    # Pods must not delay each other.
    "serializeImagePulls": False,
    "registryPullQPS": 0,
    "kubeAPIQPS": 1000,
    "kubeAPIBurst": 1000,
    # Events are read from the log, because those for the API pass through a spam filter.
    "logging": {"format": "json", "verbosity": 3},
    "eventRecordQPS": 1,
}


class Cluster:
    """The processes of a cluster with one node, and a client of its API."""

    def __init__(self) -> None:
        certificate = (
            "openssl req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api "
            f"-addext subjectAltName=IP:{ADDRESS} -keyout api.key -out api.crt"
        )
        subprocess.run(certificate.split(), check=True, capture_output=True)
        self.tls = ssl.create_default_context(cafile="api.crt")
        self.token = secrets.token_hex()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    async def start(self) -> str:
        """Waits until the node is ready, and returns the kubelet's version."""
        kubeconfig = {
            "current-context": NODE,
            "contexts": [{"name": NODE, "context": {"cluster": NODE, "user": NODE}}],
            "clusters": [{"name": NODE, "cluster": {"server": SERVER, "certificate-authority": "api.crt"}}],
            "users": [{"name": NODE, "user": {"token": self.token}}],
        }
        Path("kubeconfig").write_text(json.dumps(kubeconfig))
        Path("config").write_text(json.dumps(KUBELET_CONFIG))
        Path("tokens").write_text(f"{self.token},admin,1,system:masters")

        self.spawn(ETCD_BIN / "etcd", "--data-dir etcd --unsafe-no-fsync")
        self.spawn(
            KUBE_BIN / "kube-apiserver",
            f"--etcd-servers http://127.0.0.1:2379 --advertise-address {ADDRESS} --token-auth-file tokens {GATES} "
            f"--tls-cert-file api.crt --tls-private-key-file api.key --service-account-issuer {SERVER} "
            "--service-account-key-file api.crt --service-account-signing-key-file api.key "
            "--disable-admission-plugins ServiceAccount,TaintNodesByCondition",
        )
        await self.wait_for("namespaces/default/services/kubernetes", b"clusterIP")

        self.spawn(KUBE_BIN / "kubelet", f"--config config --kubeconfig kubeconfig --node-ip {ADDRESS} {GATES}")
        node = await self.wait_for(f"nodes/{NODE}", b'"KubeletReady"')
        return str(json.loads(node)["status"]["nodeInfo"]["kubeletVersion"])

    def spawn(self, program: Path, arguments: str) -> None:
        # Rarer garbage collections leave more CPU time for the pods.
        environment = os.environ | {"GOGC": "400"}
        with (WORK / f"{program.name}.log").open("w") as log:
            self.processes[program.name] = subprocess.Popen([program, *arguments.split()], stderr=log, env=environment)

    def check_processes(self) -> None:
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise RuntimeError(f"{name} exited with {process.returncode}; see {name}.log")

    async def wait_for(self, path: str, text: bytes) -> bytes:
        for _ in range(START_TIMEOUT):
            self.check_processes()
            with contextlib.suppress(OSError):
                if text in (body := await self.request("GET", path)):
                    return body
            await asyncio.sleep(1)
        raise RuntimeError(f"{path} was not ready after {START_TIMEOUT} s; see the logs")

    def open(self, method: str, path: str, body: Json | None = None) -> HTTPResponse:
        media_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": media_type}
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(f"{SERVER}/api/v1/{path}", data, headers, method=method)
        response: HTTPResponse = urllib.request.urlopen(request, context=self.tls)
        return response

    async def request(self, method: str, path: str, body: Json | None = None) -> bytes:
        return await asyncio.to_thread(lambda: self.open(method, path, body).read())
