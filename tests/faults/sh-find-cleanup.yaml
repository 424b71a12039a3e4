# Right (busybox 1.35): exit 0, output "b.txt\n"
apiVersion: v1
kind: Pod
metadata:
  name: find-cleanup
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
      mkdir -p /vol/logs; touch /vol/logs/a.log /vol/logs/b.txt; find /vol/logs -type f -name '*.log' -exec rm {} +; rm -rf /vol/lost+found; ls /vol/logs
    volumeMounts:
    - name: work
      mountPath: /vol
