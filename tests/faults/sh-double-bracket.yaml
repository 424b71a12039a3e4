# Right (busybox 1.35): exit 0, output "\n\n# broker\n"
apiVersion: v1
kind: ConfigMap
metadata:
  name: files
data:
  app.conf: |
    # broker
    address @BROKER@
    qos 1
---
apiVersion: v1
kind: Pod
metadata:
  name: double-bracket
spec:
  restartPolicy: Never
  volumes:
  - name: config
    configMap:
      name: files
  containers:
  - name: app
    image: busybox
    command:
    - sh
    - -c
    - |
      if [[ -e /config/app.conf ]]; then echo -en '\n\n'; head -n 1 /config/app.conf; fi
    volumeMounts:
    - name: config
      mountPath: /config
