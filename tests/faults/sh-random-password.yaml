# Right (busybox 1.35): exit 0, output "32\n"
apiVersion: v1
kind: Pod
metadata:
  name: random-password
spec:
  restartPolicy: Never
  containers:
  - name: app
    image: busybox
    command:
    - sh
    - -c
    - |
      head -c 24 /dev/urandom | base64 | tr -d '\n' | wc -c
