# A pod with an init container, a log-shipping sidecar, and an app with three probes and a preStop hook.
# This command draws the timeline in the README:
#
#   husk simulate examples/pods/day-in-the-life.yaml --scenario examples/pods/day-in-the-life.scenario.yaml --svg day.svg
apiVersion: v1
kind: Pod
metadata:
  name: shop
spec:
  terminationGracePeriodSeconds: 20
  volumes:
  - name: data
    emptyDir: {}
  initContainers:
  - name: migrate
    image: busybox
    command: ["sh", "-c", "echo 'schema 7' > /data/schema"]
    volumeMounts: [{name: data, mountPath: /data}]
  - name: log-shipper
    image: alpine
    restartPolicy: Always
    command: ["sh", "-c", "tail -F /data/shop.log"]
    volumeMounts: [{name: data, mountPath: /data}]
  containers:
  - name: shop
    image: nginx
    args: ["--port", "8080"]
    resources:
      limits: {memory: 64Mi}
    startupProbe:
      httpGet: {path: /healthz, port: 8080}
      periodSeconds: 2
      failureThreshold: 10
    livenessProbe:
      httpGet: {path: /healthz, port: 8080}
      periodSeconds: 5
      failureThreshold: 2
    readinessProbe:
      httpGet: {path: /, port: 8080}
      periodSeconds: 5
      failureThreshold: 1
    lifecycle:
      preStop:
        sleep: {seconds: 3}
    volumeMounts: [{name: data, mountPath: /data}]
