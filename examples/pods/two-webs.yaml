# Each pod has its own address, so both servers can listen on port 8080. The containers of one pod share its address and
# reach each other at localhost.
#
#   husk run examples/pods/two-webs.yaml --timeout 10s
apiVersion: v1
kind: Pod
metadata:
  name: red
spec:
  containers:
  - name: web
    image: nginx
    args: ["--port", "8080"]
    readinessProbe:
      httpGet: {path: /healthz, port: 8080}
      periodSeconds: 1
  - name: visitor
    image: busybox
    command: ["sh", "-c", "until wget -q -O /dev/null http://localhost:8080/; do sleep 1; done; echo \"$HOSTNAME answers\"; sleep 3600"]
---
apiVersion: v1
kind: Pod
metadata:
  name: blue
spec:
  containers:
  - name: web
    image: nginx
    args: ["--port", "8080"]
    readinessProbe:
      httpGet: {path: /healthz, port: 8080}
      periodSeconds: 1
  - name: visitor
    image: busybox
    command: ["sh", "-c", "until wget -q -O /dev/null http://localhost:8080/; do sleep 1; done; echo \"$HOSTNAME answers\"; sleep 3600"]
