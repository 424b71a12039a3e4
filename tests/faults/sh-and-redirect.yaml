# Right (busybox 1.35): exit 0, output "hi\n"
apiVersion: v1
kind: Pod
metadata:
  name: and-redirect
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
      echo hi &> /vol/o; cat /vol/o
    volumeMounts:
    - name: work
      mountPath: /vol
