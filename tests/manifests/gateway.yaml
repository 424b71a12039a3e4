# Starts to forward once the Services in gateway-services.yaml resolve: one by its full name, one by the search list.
apiVersion: v1
kind: Pod
metadata:
  name: gateway
  labels: {plant.example/line: Bottling}
spec:
  initContainers:
  - name: find-broker
    image: busybox
    command:
    - sh
    - -c
    - |
      account=/var/run/secrets/kubernetes.io/serviceaccount
      zone="$(cat $account/namespace).svc.cluster.local"
      while ! nslookup "broker.$zone"; do
        echo "broker has no address"
        sleep 0.2
      done
  - name: find-historian
    image: busybox
    command:
    - sh
    - -c
    - |
      while ! nslookup historian; do
        echo "historian has no address"
        sleep 0.2
      done
  containers:
  - name: forwarder
    image: busybox
    command: [sh, -c, "echo 'forwarding readings'; sleep 24h"]
