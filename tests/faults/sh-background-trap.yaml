# Right (busybox 1.35): exit 0, output "done\n"
apiVersion: v1
kind: Pod
metadata:
  name: background-trap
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
      trap 'echo stopping; exit 0' TERM; (while true; do date >> /vol/log; sleep 1; done) >/dev/null 2>&1 & p=$!; sleep 1; kill $p; echo done
    volumeMounts:
    - name: work
      mountPath: /vol
