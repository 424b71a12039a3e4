# Right (busybox 1.35): exit 0, output "SITE_ID=7\nSITE_NAME=north\n"
apiVersion: v1
kind: ConfigMap
metadata:
  name: files
data:
  settings.env: |
    # site
    SITE_NAME=north
    SITE_ID=7
---
apiVersion: v1
kind: Pod
metadata:
  name: source-env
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
      set -a; . /config/settings.env; set +a; env | grep '^SITE_' | sort
    volumeMounts:
    - name: config
      mountPath: /config
