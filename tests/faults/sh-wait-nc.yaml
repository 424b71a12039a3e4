# Right (busybox 1.35): exit 0, output "up\n"
apiVersion: v1
kind: Pod
metadata:
  name: wait-nc
spec:
  restartPolicy: Never
  initContainers:
  - name: web
    image: nginx
    restartPolicy: Always
    args:
    - --port
    - '24080'
    startupProbe:
      tcpSocket:
        port: 24080
      periodSeconds: 1
  containers:
  - name: app
    image: busybox
    command:
    - sh
    - -c
    - |
      until nc -w 2 127.0.0.1 24080 </dev/null; do echo waiting; sleep 2; done; echo up
