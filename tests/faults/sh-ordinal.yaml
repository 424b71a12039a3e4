# Right (busybox 1.35): exit 0, output "server-id=102\n2\n"
apiVersion: v1
kind: Pod
metadata:
  name: ordinal
spec:
  restartPolicy: Never
  volumes:
  - name: work
    emptyDir: {}
  containers:
  - name: app
    image: busybox
    command:
    - sh
    - -c
    - |
      H=store-2; N=${H##*-}; echo "server-id=$((100 + N))" > /vol/id.cnf; cat /vol/id.cnf; echo $H | awk -F- '{print $NF}'
    volumeMounts:
    - name: work
      mountPath: /vol
