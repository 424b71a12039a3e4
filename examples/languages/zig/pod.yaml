# A Zig program counts its runs in a file, here twice. In this directory, with Zig 0.17 (or after
# `pip install -r requirements.txt`, with `python-zig` instead of `zig`):
#
#   zig build-exe main.zig -target wasm32-wasi -O ReleaseSmall --stack 65536 --name count
#   husk run pod.yaml
apiVersion: v1
kind: Pod
metadata:
  name: count
spec:
  restartPolicy: Never
  volumes:
  - {name: state, emptyDir: {}}
  initContainers:
  - name: first
    image: ./count.wasm
    args: [runs]
    workingDir: /state
    resources:
      limits: {memory: 1Mi}
    volumeMounts:
    - {name: state, mountPath: /state}
  containers:
  - name: second
    image: ./count.wasm
    args: [/state/runs]
    resources:
      limits: {memory: 1Mi}
    volumeMounts:
    - {name: state, mountPath: /state}
