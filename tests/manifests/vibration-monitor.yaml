# No guest serves gRPC. A test serves the health protocol at the pod's address, and then creates /link/up.
apiVersion: v1
kind: Pod
metadata: {name: vibration-monitor}
spec:
  volumes: [{name: link, emptyDir: {}}]
  initContainers:
  - name: wait-for-link
    image: busybox
    command: [sh, -c, "until test -e /link/up; do sleep 0.2; done"]
    volumeMounts: [{name: link, mountPath: /link}]
  containers:
  - name: spectrum
    image: pause
    livenessProbe: {initialDelaySeconds: 1, periodSeconds: 1, timeoutSeconds: 20, grpc: {port: 7420}}
    ports: [{containerPort: 7420}]
