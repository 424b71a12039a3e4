# A Python program subscribes to a variable of an OPC UA server. Set the server's URL and the variable below. In this
# directory, after `pip install -r requirements.txt`:
#
#   componentize-py -d world.wit componentize app -o subscribe.wasm
#   husk run pod.yaml
apiVersion: v1
kind: Pod
metadata:
  name: subscribe
spec:
  containers:
  - name: subscribe
    image: ./subscribe.wasm
    args: ["opc.tcp://plc.example.com:4840", "ns=2;s=Temperature"]
    resources:
      limits: {memory: 96Mi}
