apiVersion: v1
kind: Pod
metadata:
  name: app-with-sidecar
spec:
  restartPolicy: OnFailure
  initContainers:
  - name: logging-sidecar
    image: fluent/fluent-bit:1.8
    restartPolicy: Always
  containers:
  - name: main-app
    image: nginx:1.14.2
