# A gateway with several tenants, whose pods each get three blocks of 65,536 user IDs.
kind: KubeletConfiguration
apiVersion: kubelet.config.k8s.io/v1beta1
userNamespaces: {idsPerPod: 196608}
