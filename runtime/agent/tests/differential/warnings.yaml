# Valid objects about which kube-apiserver warns. Each also has similar fields that cause no warning.

# Each of these is created as a Pod, and as the template of every workload kind.
templates:
  - spec:
      initContainers: [{name: init, image: i, resources: {requests: {memory: 0.1Ki, cpu: 16m}}}]
      containers:
        - {name: a, image: i, resources: {limits: {memory: 16m, ephemeral-storage: 1.5}}}
        - {name: b, image: i, resources: {limits: {memory: 1.5Gi, ephemeral-storage: 2000m}}}
  - spec:
      containers:
        - name: a
          image: i
          env:
            - {name: A, value: x}
            - {name: A, value: "$(A):more"}
            - {name: A, value: $(A)}
            - {name: A}
            - {name: A, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: b, image: i, env: [{name: A, value: x}]}
      hostAliases: [{ip: 192.0.2.1, hostnames: [a]}, {ip: "2001:DB8:0::1", hostnames: [b]}, {ip: 192.0.2.1, hostnames: [c]}]
      dnsConfig: {nameservers: ["2001:db8::1", "2001:db8::0:2"]}
      imagePullSecrets: [{name: a}, {name: a}, {}]
  - spec:
      initContainers: [{name: init, image: i, ports: [{containerPort: 80, name: http}]}]
      containers:
        - {name: a, image: i, ports: [{containerPort: 80, name: http}, {containerPort: 80, protocol: UDP}]}
        - name: b
          image: i
          ports:
            - {containerPort: 80, hostPort: 8080}
            - {containerPort: 81, hostIP: 192.0.2.1, name: other}
            - {containerPort: 82, hostPort: 82}
            - {containerPort: 82, hostPort: 82, hostIP: 192.0.2.1}
            - {containerPort: 82, hostPort: 83}
  - spec:
      containers: &containers [{name: a, image: i}]
      volumes:
        - {name: a, configMap: {name: c, items: [{key: a, path: p}, {key: b, path: p/q}, {key: c, path: pq}]}}
        - {name: b, secret: {secretName: s, items: [{key: a, path: p/}, {key: b, path: p}]}}
        - {name: c, downwardAPI: {items: [{path: p/q, fieldRef: &name {fieldPath: metadata.name}}, {path: p, fieldRef: *name}]}}
        - name: d
          projected:
            sources:
              - configMap: {name: c, items: [{key: a, path: p/a}]}
              - secret: {name: s, items: [{key: a, path: p/b}]}
              - downwardAPI: {items: [{path: p/c, fieldRef: *name}]}
              - serviceAccountToken: {path: p}
              - {}
        - {name: e, ephemeral: {volumeClaimTemplate: {spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 200m}, limits: {storage: 300m}}}}}}
      serviceAccountName: default
  - metadata:
      annotations:
        scheduler.alpha.kubernetes.io/critical-pod: ""
        security.alpha.kubernetes.io/sysctls: a=1
        security.alpha.kubernetes.io/unsafe-sysctls: a=1
        seccomp.security.alpha.kubernetes.io/pod: runtime/default
        container.seccomp.security.alpha.kubernetes.io/a: runtime/default
        container.seccomp.security.alpha.kubernetes.io/b: runtime/default
        container.apparmor.security.beta.kubernetes.io/a: runtime/default
        container.apparmor.security.beta.kubernetes.io/b: runtime/default
    spec:
      containers:
        - {name: a, image: i}
        - {name: b, image: i, securityContext: {seccompProfile: {type: RuntimeDefault}, appArmorProfile: {type: RuntimeDefault}}}
  - spec:
      containers: *containers
      nodeSelector:
        beta.kubernetes.io/arch: arm64
        beta.kubernetes.io/os: linux
        beta.kubernetes.io/instance-type: a
        failure-domain.beta.kubernetes.io/region: a
        failure-domain.beta.kubernetes.io/zone: a
        node-role.kubernetes.io/master: ""
        kubernetes.io/os: linux
      tolerations: [{key: node-role.kubernetes.io/master, operator: Exists}]
      topologySpreadConstraints:
        - {topologyKey: failure-domain.beta.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, maxSkew: 1}
        - {topologyKey: zone, whenUnsatisfiable: DoNotSchedule, maxSkew: 1, labelSelector: {}}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [&old {key: beta.kubernetes.io/os, operator: Exists}]}]
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 1, preference: {matchExpressions: [{key: zone, operator: In, values: [a, "-1"]}, *old]}}
        podAffinity: &terms
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: beta.kubernetes.io/os}]
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: zone}}]
        podAntiAffinity: *terms

# Each of these is merged into a minimal object of its kind.
objects:
  - {kind: Pod, metadata: {name: a.b}}
  - {kind: Pod, metadata: {name: a-name-that-is-longer-than-the-sixty-three-characters-of-a-label.x}}
  - {kind: Deployment, metadata: {name: a.b}}
  - {kind: ReplicaSet, metadata: {name: a.b}}
  - {kind: ReplicationController, metadata: {name: a.b}}
  - {kind: Job, metadata: {name: a.b}}
  - {kind: CronJob, metadata: {name: a.b}}
  - {kind: Deployment, spec: {template: {spec: {overhead: {memory: 1m}, terminationGracePeriodSeconds: -1}}}}
  - {kind: Job, spec: &large {completionMode: Indexed, completions: 100001, parallelism: 10001}}
  - {kind: CronJob, spec: {jobTemplate: {spec: *large}}}
  - {kind: StatefulSet, spec: {revisionHistoryLimit: -1, volumeClaimTemplates: [{metadata: {name: a}, spec: *claim}]}}
  - {kind: PersistentVolumeClaim, metadata: {annotations: {volume.beta.kubernetes.io/storage-class: a}}, spec: *claim}
  - kind: PersistentVolume
    metadata: {annotations: {volume.beta.kubernetes.io/storage-class: a}}
    spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /srv}}
  - {kind: ServiceAccount, metadata: {annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}}
  - {kind: Service, spec: {clusterIP: None, externalIPs: [192.0.2.1], loadBalancerIP: 192.0.2.2, sessionAffinity: ClientIP}}
  - {kind: Service, spec: {type: ExternalName, externalName: example.com, externalIPs: [192.0.2.1]}}
  - kind: Service
    metadata: {annotations: {service.kubernetes.io/topology-aware-hints: auto}}
    spec: {externalName: example.com, ports: [{port: 80}]}
