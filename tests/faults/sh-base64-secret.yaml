# Right (busybox 1.35): exit 0, output "hello\ndXNlcjpwdw==\n"
apiVersion: v1
kind: Pod
metadata:
  name: base64-secret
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
      echo aGVsbG8K | base64 -d > /vol/token && chmod 600 /vol/token && cat /vol/token && printf '%s' user:pw | base64
    volumeMounts:
    - name: work
      mountPath: /vol
