# Right: prints "file": cp -r SRC/. DEST copies what is in SRC.
apiVersion: v1
kind: Pod
metadata: {name: cp-dot}
spec:
  restartPolicy: Never
  containers:
  - {name: app, image: busybox, command: [sh, -c, 'mkdir /tmp/a /tmp/b; touch /tmp/a/file; cp -r /tmp/a/. /tmp/b; ls /tmp/b']}
