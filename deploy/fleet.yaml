# Apply this once per cluster. It lets Husk nodes follow a rotation of the cluster's CA, and read the settings documents of
# `husk fleet configure`. See docs/guide/fleet.md.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: husk-authorities, namespace: kube-public}
rules:
- {apiGroups: [""], resources: [configmaps], resourceNames: [kube-root-ca.crt], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: husk-authorities, namespace: kube-public}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: husk-authorities}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:nodes"}
---
# Every node can read a Secret of this namespace if it knows the name. Keep nothing else in it.
apiVersion: v1
kind: Namespace
metadata: {name: husk-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: husk-settings, namespace: husk-system}
rules:
- {apiGroups: [""], resources: [secrets], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: husk-settings, namespace: husk-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: husk-settings}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:nodes"}
---
# A node reads the workload of a held pod, to distinguish a blocked rollout from a deletion. It can then read any template whose name it
# knows. To limit that to some namespaces, bind the role with RoleBindings instead. See docs/guide/trials.md#real-deletions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: husk-workloads}
rules:
- {apiGroups: [apps], resources: [daemonsets, deployments, replicasets, statefulsets], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: husk-workloads}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: husk-workloads}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:nodes"}
