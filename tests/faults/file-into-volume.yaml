# Prints "x=1": a file can be mounted into a volume.
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {app.conf: "x=1\n"}}
---
apiVersion: v1
kind: Pod
metadata: {name: file-in-volume}
spec:
  restartPolicy: Never
  volumes: [{name: data, emptyDir: {}}, {name: conf, configMap: {name: settings}}]
  containers:
  - name: app
    image: busybox
    command: [cat, /data/app.conf]
    volumeMounts: [{name: data, mountPath: /data}, {name: conf, mountPath: /data/app.conf, subPath: app.conf}]
