# A Python program summarizes sensor readings, and a second container prints the result. In this directory, after
# `pip install -r requirements.txt`:
#
#   componentize-py -d world.wit componentize app -o summarize.wasm
#   husk run pod.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: readings
data:
  today.csv: |
    boiler,61.5
    cellar,11
    boiler,70
    boiler,64
---
apiVersion: v1
kind: Pod
metadata:
  name: summarize
spec:
  restartPolicy: Never
  volumes:
  - {name: readings, configMap: {name: readings}}
  - {name: reports, emptyDir: {}}
  initContainers:
  - name: summarize
    image: ./summarize.wasm
    args: [/readings/today.csv, summary.json]
    workingDir: /reports
    resources:
      limits: {memory: 32Mi}
    volumeMounts:
    - {name: readings, mountPath: /readings}
    - {name: reports, mountPath: /reports}
  containers:
  - name: print
    image: busybox
    command: [cat, /reports/summary.json]
    volumeMounts:
    - {name: reports, mountPath: /reports}
