# The three kinds of probe:
#
#   startup    delays the other probes until it succeeds
#   liveness   restarts the container when it fails
#   readiness  marks the pod as not Ready when it fails
#
#   husk run examples/pods/probes.yaml --timeout 40s
#
# probe-target is a server with scripted health. It becomes ready after 2 s. After 15 s its liveness endpoint fails, so
# the container is restarted and the cycle repeats.
apiVersion: v1
kind: Pod
metadata:
  name: probes
spec:
  containers:
  - name: server
    image: probe-target
    args: ["--port", "8080", "--start-after", "2s", "--healthy-for", "15s"]
    ports:
    - name: http
      containerPort: 8080
    startupProbe:
      httpGet: {path: /startup, port: http}
      periodSeconds: 1
      failureThreshold: 30
    livenessProbe:
      httpGet: {path: /healthz, port: http}
      periodSeconds: 2
      failureThreshold: 2
    readinessProbe:
      # An exec probe runs a command in the container. Here, a second instance of the module queries the server.
      exec: {command: ["probe-target", "check", "readyz"]}
      periodSeconds: 2
