# A component that exports the wasi:http incoming handler. The node serves it on its containerPort, with a new instance for
# each request.
#
#   /           responds with a greeting
#   /echo       streams the request body back
#   /upstream   fetches UPSTREAM_URL, which here is the pod's own Service
#
#   husk apply -f examples/pods/hello-http.yaml
#   kubectl port-forward service/hello-http 8080:80 &
#   curl localhost:8080/upstream
apiVersion: v1
kind: Pod
metadata:
  name: hello-http
  labels: {app: hello-http}
spec:
  containers:
  - name: server
    image: hello-http
    env:
    - {name: UPSTREAM_URL, value: "http://hello-http/"}
    ports:
    - {name: http, containerPort: 8080}
    resources:
      limits: {memory: 32Mi}
    readinessProbe:
      httpGet: {path: /, port: http}
      periodSeconds: 2
---
apiVersion: v1
kind: Service
metadata:
  name: hello-http
spec:
  selector: {app: hello-http}
  ports:
  - {name: http, port: 80, targetPort: http}
