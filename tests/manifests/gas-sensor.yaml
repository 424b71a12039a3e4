# Starts and stays alive, but never becomes ready: the image responds to /calibrated with 404.
apiVersion: v1
kind: Pod
metadata: {name: gas-sensor}
spec:
  containers:
  - name: sensor
    image: probe-target
    args: [--port, "7410"]
    ports: [{containerPort: 7410}]
    readinessProbe: {periodSeconds: 1, httpGet: {port: 7410, path: /calibrated}}
    startupProbe: {periodSeconds: 1, failureThreshold: 180, httpGet: {port: 7410, path: /startup}}
    livenessProbe:
      httpGet: {port: 7410, path: /healthz}
      failureThreshold: 6
      timeoutSeconds: 20
      periodSeconds: 2
      initialDelaySeconds: 1
