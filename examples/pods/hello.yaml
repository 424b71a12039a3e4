# A minimal pod: one container that prints a line and exits.
#
#   husk run examples/pods/hello.yaml
#
# In Husk, `busybox` is an alias for a built-in Wasm shell with common commands.
apiVersion: v1
kind: Pod
metadata:
  name: hello
spec:
  # The default, Always, would restart the container after each exit, with increasing back-off.
  restartPolicy: Never
  containers:
  - name: hello
    image: busybox
    command: ["sh", "-c", "echo \"Hello from $HOSTNAME\""]
