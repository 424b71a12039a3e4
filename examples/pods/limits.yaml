# A container that exceeds its memory limit is OOMKilled with exit code 137. The other container in the pod is not
# affected.
#
#   husk run examples/pods/limits.yaml
apiVersion: v1
kind: Pod
metadata:
  name: limits
spec:
  restartPolicy: Never
  containers:
  - name: hungry
    image: crasher
    args: ["--after", "1s", "out-of-memory"]
    resources:
      limits: {memory: 32Mi}
  - name: neighbour
    image: busybox
    command: ["sh", "-c", "sleep 3; echo \"all quiet here\""]
    resources:
      limits: {memory: 32Mi}
