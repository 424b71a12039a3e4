# A Prometheus configuration that scrapes Husk nodes and their pods, directly or through the relay.
# Debian's Prometheus lacks Kubernetes discovery; use prometheus-static.yml there.
#
# The token's user needs `list` and `watch` on nodes, and `get` on nodes/metrics. This file is not a manifest.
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
  kubernetes_sd_configs: &nodes
  - role: node
    kubeconfig_file: kubeconfig
    selectors: [{role: node, label: husk.dev/runtime=wasm}]
- {job_name: husk-cadvisor, metrics_path: /metrics/cadvisor, scheme: https, authorization: *token, tls_config: *tls, kubernetes_sd_configs: *nodes}
- {job_name: husk-probes, metrics_path: /metrics/probes, scheme: https, authorization: *token, tls_config: *tls, kubernetes_sd_configs: *nodes}
