# The toolbox runs the hook, and the server keeps running.
apiVersion: v1
kind: Pod
metadata: {name: shell-hook}
spec:
  containers:
  - name: web
    image: nginx
    lifecycle: {postStart: {exec: {command: [/bin/sh, -c, 'echo started > /tmp/note']}}}
