apiVersion: v1
kind: Pod
metadata:
  name: web-server
spec:
  restartPolicy: Always
  containers:
  - name: nginx
    image: nginx:1.14.2
