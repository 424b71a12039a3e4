# Init containers run to completion one at a time, before any app container starts.
#
#   husk run examples/pods/init-order.yaml
#
# They share a volume: the second reads the output of the first, and the app reads both.
apiVersion: v1
kind: Pod
metadata:
  name: init-order
spec:
  restartPolicy: Never
  volumes:
  - name: work
    emptyDir: {}            # created and removed with the pod
  initContainers:
  - name: first
    image: busybox
    command: ["sh", "-c", "echo first >> /data/order"]
    volumeMounts: [{name: work, mountPath: /data}]
  - name: second
    image: busybox
    command: ["sh", "-c", "grep -q first /data/order && echo second >> /data/order"]
    volumeMounts: [{name: work, mountPath: /data}]
  containers:
  - name: app
    image: busybox
    command: ["sh", "-c", "echo app >> /data/order; cat /data/order"]
    volumeMounts: [{name: work, mountPath: /data}]
