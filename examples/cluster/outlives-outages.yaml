# Two workloads that keep their pods while a device is offline. They need the classes of `husk manifests`.
#
#   kubectl apply -f examples/cluster/outlives-outages.yaml
#
# The pods of a DaemonSet tolerate an unreachable node by default. The DaemonSet controller does not read the
# RuntimeClass, so the template repeats its selector and its toleration.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: collector
spec:
  selector:
    matchLabels: {app: collector}
  updateStrategy:
    # Offline devices count as unavailable, so the default of 1 would stall a rollout.
    rollingUpdate: {maxUnavailable: 25%}
  template:
    metadata:
      labels: {app: collector}
      # In a rollout, each device runs the old pod until it has fetched and compiled the new one.
      annotations: {husk.dev/hand-over: "true"}
    spec:
      runtimeClassName: husk
      nodeSelector: {husk.dev/runtime: wasm}
      tolerations:
      - {key: husk.dev/runtime, operator: Exists, effect: NoSchedule}
      containers:
      - name: collector
        image: busybox
        command: [sh, -c, "trap 'exit 0' TERM; while true; do date; sleep 60 & wait; done"]
---
# The class husk-offline adds the tolerations that keep the pods of a Deployment on an unreachable node.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: panel
spec:
  replicas: 3
  selector:
    matchLabels: {app: panel}
  template:
    metadata:
      labels: {app: panel}
      annotations: {husk.dev/hand-over: "true"}
    spec:
      runtimeClassName: husk-offline
      containers:
      - name: web
        image: nginx
        args: ["--port", "8080"]
