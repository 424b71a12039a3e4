# The agent's configuration. A file config.yaml on the data partition takes its place.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: /data/pods
# The kernel, this program and compiled code: who takes all that is for pods is ended by husk, and not husk by the kernel.
systemReserved: {memory: 32Mi}
husk:
  bundlesPath: /data/bundles
  trustedKeys: [/data/trust.d]
  requireSignedBundles: true
  # Nothing listens until the folder is there.
  secureListen: 0.0.0.0:6443
  credentialsPath: /data/credentials
