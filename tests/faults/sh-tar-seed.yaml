# Right (busybox 1.35): exit 0, output "x\n"
apiVersion: v1
kind: Pod
metadata:
  name: tar-seed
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
      mkdir /vol/a /vol/b; echo x > /vol/a/f; tar -czf /vol/seed.tgz -C /vol/a . && tar -xzf /vol/seed.tgz -C /vol/b && cat /vol/b/f
    volumeMounts:
    - name: work
      mountPath: /vol
