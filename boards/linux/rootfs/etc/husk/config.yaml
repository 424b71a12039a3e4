# The agent's configuration. A config.yaml on the data partition replaces this file.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: /data/pods
# Reserved for the kernel, the agent and compiled code, so that a guest is OOMKilled before the kernel kills the agent.
systemReserved: {memory: 32Mi}
husk:
  bundlesPath: /data/bundles
  trustedKeys: [/data/trust.d]
  # Signed images are pulled only from the registries that a config.yaml on the data partition lists in `registries`.
  requireSignedBundles: true
  # The listener starts only if the credentials directory exists.
  secureListen: "[::]:6443"
  credentialsPath: /data/credentials
