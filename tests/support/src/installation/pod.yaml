# An init container, a sidecar and an app, all with built-in images. Each depends on the previous one.
apiVersion: v1
kind: Pod
metadata:
  name: installed
spec:
  restartPolicy: Never
  volumes:
  - {name: site, emptyDir: {}}
  initContainers:
  - name: init
    image: busybox
    command: [sh, -c, "echo 'written by init' > /site/index.html"]
    volumeMounts: [{name: site, mountPath: /site}]
  - name: sidecar
    image: nginx:1.27
    restartPolicy: Always
    volumeMounts: [{name: site, mountPath: /usr/share/nginx/html}]
    startupProbe: {tcpSocket: {port: 80}, periodSeconds: 1, failureThreshold: 120}
  containers:
  - name: app
    image: alpine
    command: [wget, -q, -O, "-", "http://localhost/index.html"]
