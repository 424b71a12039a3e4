# The gateway's web page, from an image with a well-known name and its default command.
apiVersion: v1
kind: Pod
metadata: {name: status-page}
spec:
  containers:
  - name: page
    ports: [{name: http, containerPort: 80}]
    image: nginx:stable-alpine
  restartPolicy: Always
