# Like prometheus.yml, for a Prometheus that is built without Kubernetes discovery, such as Debian's.
# Write the list of nodes with this command, and again when their IPv4 addresses change. Prometheus rereads it.
#
#   kubectl get nodes -l husk.dev/runtime=wasm -o jsonpath-file=targets.jsonpath > nodes.yml
#
# The token's user needs `get` on nodes/metrics. This file is not a manifest.
global:
  scrape_interval: 1m
scrape_configs:
- job_name: husk-pods
  metrics_path: /metrics/pods
  # The node has set the labels `namespace` and `pod`.
  honor_labels: true
  scheme: https
  authorization: &token {credentials_file: token}
  # Remove this if the nodes have certificates from the cluster.
  tls_config: &tls {insecure_skip_verify: true}
  file_sd_configs: &nodes
  - files: [nodes.yml]
- {job_name: husk-cadvisor, metrics_path: /metrics/cadvisor, scheme: https, authorization: *token, tls_config: *tls, file_sd_configs: *nodes}
- {job_name: husk-probes, metrics_path: /metrics/probes, scheme: https, authorization: *token, tls_config: *tls, file_sd_configs: *nodes}
