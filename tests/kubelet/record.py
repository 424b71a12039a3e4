"""Generates pods, plays them on an isolated kubelet, and writes the recording. `cargo xtask kubelet` runs this."""

import argparse
import gzip
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from condense import read_lines, traces
from stories import generate

# Longest delay of the recorder's own timer and request, in seconds, with which a run is accepted.
MAX_LAG = 1.0


def play(work: Path, pods: int, kube_apiserver: Path, etcd: Path) -> None:
    environment = os.environ | {
        "KUBE_BIN": str(kube_apiserver.resolve().parent),
        "ETCD_BIN": str(etcd.resolve().parent),
        "VENV": sys.prefix,
        "TIMEOUT": str(900 + 2 * pods),
    }
    script = Path(__file__).resolve().with_name("isolate.sh")
    if subprocess.run(["bash", script, work], env=environment, check=False).returncode != 0:
        sys.exit(f"error: the run failed; its logs are in {work}")


def write_recording(work: Path, out: Path) -> None:
    rows = [row for row in read_lines(work / "raw.jsonl") if "pod" not in row]
    lag = max(row.get("lag", 0) for row in rows)
    if lag > MAX_LAG:
        sys.exit(f"error: the machine stalled for {lag:.1f} s, which distorts the kubelet; record on an idle machine")

    by_pod = traces(work)
    cases = json.loads((work / "cases.json").read_text())
    recorded = [case | {"kubelet": rows[0]["version"], **by_pod[case["name"]]} for case in cases]
    text = "".join(json.dumps(case, separators=(",", ":")) + "\n" for case in recorded)

    path = out / "recording.jsonl.gz"
    path.write_bytes(gzip.compress(text.encode(), mtime=0))
    print(f"wrote {len(cases)} pods to {path}; the longest stall was {lag:.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pods", type=int, required=True, help="number of pods")
    parser.add_argument("--seed", type=int, required=True, help="seed of the first pod")
    parser.add_argument("--out", type=Path, required=True, help="directory for the recording")
    parser.add_argument("--logs", type=Path, required=True, help="directory for the logs")
    parser.add_argument("--kube-apiserver", type=Path, required=True, help="the program, with a kubelet beside it")
    parser.add_argument("--etcd", type=Path, required=True, help="the program")
    options = parser.parse_args()

    if sys.platform != "linux" or os.geteuid() != 0:
        sys.exit("error: the kubelet cannot be isolated without namespaces; run this as root on Linux")
    if not options.kube_apiserver.resolve().with_name("kubelet").is_file():
        sys.exit(f"error: there is no kubelet beside {options.kube_apiserver}; add one, or take that off the PATH")

    options.out.mkdir(parents=True, exist_ok=True)
    options.logs.mkdir(parents=True, exist_ok=True)
    work = Path(tempfile.mkdtemp(prefix="run-", dir=options.logs))
    cases = [generate(options.seed + index) for index in range(options.pods)]
    (work / "cases.json").write_text(json.dumps(cases))

    play(work, options.pods, options.kube_apiserver, options.etcd)
    write_recording(work, options.out)


if __name__ == "__main__":
    main()
