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
