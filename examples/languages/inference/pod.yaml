# A Rust program detects anomalies in sensor readings with an ONNX model. In this directory, after
# `pip install -r requirements.txt`:
#
#   python model.py && cargo build --locked --release --target wasm32-wasip2 --target-dir target
#   husk run pod.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: readings
data:
  # Flow, pressure, current and temperature. Each value of the last reading is usual, but their combination is not.
  pump.csv: |
    60,3.0,6.0,47.5
    108,4.6,9.2,61.5
    36,4.6,9.2,61.5
---
apiVersion: v1
kind: Pod
metadata:
  name: anomaly
spec:
  restartPolicy: Never
  volumes:
  - {name: readings, configMap: {name: readings}}
  containers:
  - name: anomaly
    image: ./target/wasm32-wasip2/release/anomaly.wasm
    args: [/readings/pump.csv]
    resources:
      limits: {memory: 8Mi}
    volumeMounts:
    - {name: readings, mountPath: /readings}
