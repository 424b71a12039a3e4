# A Go program finds the most frequent lines of a log, and a second container prints its report. In this directory:
#
#   GOOS=wasip1 GOARCH=wasm go build -ldflags=-s -o logtop.wasm
#   husk run pod.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: pump-log
data:
  pump.log: |
    pressure low
    valve opened
    pressure low
    filter clogged
    valve opened
    pressure low
---
apiVersion: v1
kind: Pod
metadata:
  name: logtop
spec:
  restartPolicy: Never
  volumes:
  - {name: log, configMap: {name: pump-log}}
  - {name: reports, emptyDir: {}}
  initContainers:
  - name: logtop
    image: ./logtop.wasm
    args: ["-n", "2", /log/pump.log, top.txt]
    workingDir: /reports
    resources:
      limits: {memory: 16Mi}
    volumeMounts:
    - {name: log, mountPath: /log}
    - {name: reports, mountPath: /reports}
  containers:
  - name: print
    image: busybox
    command: [cat, /reports/top.txt]
    volumeMounts:
    - {name: reports, mountPath: /reports}
