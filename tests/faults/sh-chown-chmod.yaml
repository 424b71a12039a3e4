# Right (busybox 1.35): exit 0, output "prepared\n"
apiVersion: v1
kind: Pod
metadata:
  name: chown-chmod
spec:
  restartPolicy: Never
  volumes:
  - name: work
    emptyDir: {}
  containers:
  - name: app
    image: busybox
    command:
    - sh
    - -c
    - |
      mkdir -p /vol/data/db && chown -R 1000:1000 /vol/data && chmod -R g+rwX /vol/data && echo prepared
    volumeMounts:
    - name: work
      mountPath: /vol
