# Neither the sidecar nor the app has a command, so both run the entry points of their images.
apiVersion: v1
kind: Pod
metadata: {name: operator-panel}
spec:
  initContainers:
  - {name: assets, image: "httpd:2.4", restartPolicy: Always}
  containers:
  - {name: touchscreen, image: pause}
  restartPolicy: OnFailure
