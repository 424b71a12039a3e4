# The templates from which manifests are drawn. See template.rs for the notation.

parts:
  - &labels {a?: {$one: [x, w, ""]}, b?: z, example.com/c??: "1"}
  - &metadata
    labels?: *labels
    annotations?: {note?: {$one: [one, "<two> & more"]}, example.com/n??: "3"}
    finalizers??: {$some: [example.com/a, example.com/b, example.com/c]}
    ownerReferences??:
      $some:
        - {apiVersion: v1, kind: ConfigMap, name: {$one: [a, b]}, uid: u1, controller?: true}
        - {apiVersion: apps/v1, kind: Deployment, name: d, uid: u2, blockOwnerDeletion?: false}
  - &selector
    matchLabels?: {app: {$one: [a, b]}, tier?: t}
    matchExpressions??: {$some: [{key: k, operator: Exists}, {key: l, operator: In, values: {$many: [a, b]}}]}
  - &time {$one: ["2024-01-01T00:00:00Z", "2024-05-05T12:00:00+02:00"]}
  - &microTime {$one: ["2024-01-01T00:00:00.000000Z", "2024-05-05T12:00:00.123456Z"]}
  - &truth {$one: ["True", "False"]}
  - &flag {$one: [true, false]}
  - &conditions
    $some:
      - {type: First, status: *truth, reason?: Because, message?: text, lastTransitionTime?: *time}
      - {type: Second, status: *truth, reason: Always}
  - &standardConditions
    $some:
      - {type: First, status: *truth, reason: Because, message: {$one: ["", text]}, lastTransitionTime: *time}
      - {type: Second, status: *truth, reason: Always, message: m, lastTransitionTime: *time, observedGeneration?: 1}
  - &handler
    $one:
      - httpGet: {port: {$one: [80, http]}, path?: /ready, httpHeaders??: [{name: A, value: b}]}
      - tcpSocket: {port: 80}
      - exec: {command: {$many: [a, b]}}
      - grpc: {port: 90, service??: s}
  - &probe {$with: *handler, periodSeconds?: {$one: [5, 10]}, initialDelaySeconds??: {$one: [0, 3]}}
  - &hook {$one: [{exec: {command: [a]}}, {httpGet: {port: 80}}, {sleep: {seconds: 1}}]}
  - &resources
    requests?: {cpu?: {$one: [100m, "0.2", 0.1]}, memory?: {$one: [16Mi, 32768Ki]}}
    limits?: {cpu?: {$one: [1, 2000m]}, memory?: {$one: [64Mi, 0.5Gi]}}
  - &source
    $one:
      - value: {$one: [x, w, ""]}
      - valueFrom: {fieldRef: {fieldPath: metadata.name}}
      - valueFrom: {secretKeyRef: {name: s, key: {$one: [a, b]}, optional?: *flag}}
      - valueFrom: {configMapKeyRef: {name: c, key: a}}
      - valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor?: 1m}}
  - &env {$some: [{name: A, $with: *source}, {name: B, value: $(A)}, {name: C, $with: *source}, {name: D}]}
  - &image {$one: ["app:1", "app:2", app]}
  - &container
    args??: {$some: [a, b, c]}
    env?: *env
    envFrom??: {$some: [{configMapRef: {name: c}}, {secretRef: {name: s}, prefix?: P}]}
    ports?:
      $some:
        - {containerPort: 53, name?: dns, protocol?: TCP}
        - {containerPort: 53, protocol: UDP}
        - {containerPort: 80, name?: http, hostPort??: 0}
    volumeMounts??: {$some: [{name: data, mountPath: /a, readOnly?: *flag}, {name: data, mountPath: /b, subPath?: b}]}
    livenessProbe??: *probe
    readinessProbe??: *probe
    lifecycle??: {preStop?: *hook, postStart??: *hook}
    securityContext??:
      runAsUser?: {$one: [0, 1000]}
      capabilities?: {drop: [ALL]}
      seccompProfile?: {type: {$one: [RuntimeDefault, Unconfined]}}
    tty??: false
  - &volume
    $one:
      - emptyDir: {medium??: Memory, sizeLimit??: 1024Ki}
      - configMap: {name: c, items??: [{key: a, path: b}], defaultMode??: 256}
      - secret: {secretName: s}
      - persistentVolumeClaim: {claimName: p, readOnly??: *flag}
      - hostPath: {path: /srv, type?: Directory}
      - downwardAPI: {items: [{path: name, fieldRef: {fieldPath: metadata.name}}]}
      - projected: {sources: {$some: [{secret: {name: s}}, {configMap: {name: c}}]}}
  - &nodeSelector {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: {$many: [a, b]}}]}]}
  - &tolerations {$some: [{key: a, operator: Exists}, {key: b, value: v, effect: NoSchedule}]}
  - &podOptions
    volumes: {$shuffle: [{name: data, $with: *volume}, {$maybe: {name: more, $with: *volume}}]}
    initContainers??: {$some: [{name: backup, image: i}, {name: migrate, image: i, env??: *env}, {name: wait, image: i}]}
    nodeSelector??: {zone?: {$one: [a, b]}, disk?: ssd}
    affinity??:
      nodeAffinity?: {requiredDuringSchedulingIgnoredDuringExecution: *nodeSelector}
      podAntiAffinity??: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: *selector}]}
    topologySpreadConstraints??:
      $some:
        - {topologyKey: zone, whenUnsatisfiable: DoNotSchedule, maxSkew: {$one: [1, 2]}, labelSelector?: *selector}
        - {topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, maxSkew: 1}
    hostAliases??: {$some: [{ip: 192.0.2.1, hostnames: {$many: [a, b]}}, {ip: 192.0.2.2, hostnames: [c]}]}
    imagePullSecrets??: {$some: [{name: a}, {name: b}]}
    securityContext??: {fsGroup?: 5, seccompProfile?: {type: RuntimeDefault}}
    serviceAccountName??: {$one: [a, b]}
    terminationGracePeriodSeconds??: {$one: [0, 5]}
  - &podSpec
    $with: *podOptions
    tolerations??: *tolerations
    containers:
      $shuffle:
        - {name: main, image: *image, resources?: *resources, $with: *container}
        - $maybe: {name: side, image: *image, env??: *env}
  - &templateMetadata {labels: {app: a, stage??: {$one: [x, w]}}, annotations??: {note: {$one: [a, b]}}}
  - &template {metadata: *templateMetadata, spec: *podSpec}
  - &jobTemplate {metadata?: *templateMetadata, spec: {$with: *podSpec, restartPolicy: {$one: [Never, OnFailure]}}}
  - &replicas {$one: [0, 1, 3]}
  - &workload {selector: {matchLabels: {app: a}}, template: *template, minReadySeconds??: {$one: [0, 5]}}
  - &replicaStatus {replicas: {$one: [2, 3]}, readyReplicas?: {$one: [0, 2]}, observedGeneration?: 1, conditions?: *conditions}
  - &claim {accessModes: {$many: [ReadWriteOnce, ReadOnlyMany]}, resources: {requests: {storage: {$one: [1Gi, 2Gi]}}}}
  - &rules
    $some:
      - {apiGroups: [""], resources: {$many: [pods, secrets]}, verbs: {$many: [get, list]}}
      - {apiGroups: [apps], resources: [deployments], verbs: ["*"], resourceNames?: {$some: [a]}}
  - &subjects {$some: [{kind: User, name: ann}, {kind: Group, name: ops}, {kind: ServiceAccount, name: a, namespace: b}]}
  - &peers {$some: [{podSelector: *selector}, {namespaceSelector: {}}, {ipBlock: {cidr: 10.0.0.0/8, except?: [10.1.0.0/16]}}]}
  - &policyPorts {$some: [{port: 80}, {port: dns, protocol: UDP}, {port: 90, endPort: 99}]}
  - &servicePorts
    $many:
      - {name: dns-tcp, port: 53, protocol?: TCP}
      - {name: dns, port: 53, protocol: UDP}
      - {name: {$one: [http, web]}, port: 80, targetPort?: {$one: [8080, http]}}
      - {name: mqtt, port: 1883, appProtocol??: mqtt}

# The payloads of subresources other than the status.
scale: {spec: {replicas?: *replicas}}
ephemeralcontainers:
  spec: {ephemeralContainers: {$some: [{name: debug, image: i}, {name: trace, image: i, env?: [{name: A, value: x}]}]}}
resize:
  spec: {containers: [{name: main, resources: {requests: {cpu: {$one: [100m, 300m]}}}}]}

# The manifests by API version and kind.
kinds:
  v1 ConfigMap:
    metadata: *metadata
    data?: {a?: {$one: [x, w, ""]}, b?: z, c.d??: "1"}
    binaryData??: {e?: {$one: [AAE=, AgM=]}}
    immutable??: {$one: [false, false, true]}
  v1 Secret:
    metadata: *metadata
    $with: {$fixed: {type?: {$one: [Opaque, example.com/t]}}}
    data?: {a?: {$one: [AAE=, AgM=]}, b?: eA==}
    stringData?: {b?: {$one: [x, w]}, c?: z}
  v1 Endpoints:
    metadata: *metadata
    subsets?:
      $some:
        - {addresses: {$many: [{ip: 192.0.2.1}, {ip: 192.0.2.2, hostname?: b}]}, ports?: [{port: 80, name?: ""}]}
        - {notReadyAddresses: [{ip: 192.0.2.3}], ports: [{name: a, port: 53, protocol: UDP}, {name: b, port: 54}]}
  v1 Event:
    metadata: *metadata
    involvedObject: {kind: Pod, name: {$one: [a, b]}, namespace: events}
    reason?: {$one: [Started, Failed]}
    message?: text
    count?: {$one: [0, 2]}
    firstTimestamp?: *time
    source?: {component?: c, host?: h}
    type?: Normal
  events.k8s.io/v1 Event:
    metadata: *metadata
    $with:
      $fixed:
        eventTime: *microTime
        regarding: {kind: Pod, name: {$one: [a, b]}, namespace: events}
        note?: text
    reason: Started
    action: Start
    type: Normal
    reportingController: example.com/c
    reportingInstance: i
    series??: {count: 2, lastObservedTime: *microTime}
  v1 Namespace:
    metadata: *metadata
    spec??: {finalizers?: [example.com/f]}
    status: {conditions?: *conditions}
  v1 Node:
    metadata: *metadata
    spec?:
      unschedulable?: *flag
      taints?: {$some: [{key: a, effect: NoSchedule}, {key: b, value: v, effect: NoExecute}]}
      $with: {$fixed: {providerID?: p}}
    status:
      conditions?: *conditions
      addresses?: {$some: [{type: InternalIP, address: {$one: [192.0.2.1, 192.0.2.2]}}, {type: Hostname, address: h}]}
      capacity?: {cpu: {$one: ["2", 4000m]}, memory?: 1Gi}
      nodeInfo??: {architecture: arm64}
  v1 Pod:
    metadata: *metadata
    spec:
      $with: {$fixed: *podOptions}
      containers:
        - {name: main, image: *image, $with: {$fixed: {$with: *container, resources?: {requests: {cpu: 100m}}}}}
      tolerations??: *tolerations
      activeDeadlineSeconds??: {$one: [50, 100]}
      schedulingGates??: {$some: [{name: a}, {name: b}]}
    status: {phase: Pending, conditions?: *conditions, message?: {$one: [a, b]}}
  v1 PodTemplate: {metadata: *metadata, template: *template}
  v1 ReplicationController:
    metadata: *metadata
    spec: {replicas?: *replicas, selector?: {app: a}, template: *template}
    status: *replicaStatus
  v1 PersistentVolumeClaim:
    metadata: *metadata
    spec: {$fixed: {$with: *claim, storageClassName?: {$one: [a, ""]}, selector??: *selector, volumeName??: v}}
    status: {phase?: {$one: [Pending, Bound]}, conditions?: *conditions, capacity?: {storage: 1024Mi}}
  v1 PersistentVolume:
    metadata: *metadata
    spec:
      accessModes: {$many: [ReadWriteOnce, ReadOnlyMany]}
      capacity: {storage: {$one: [1Gi, 2048Mi]}}
      claimRef??: {name: {$one: [a, b]}, namespace: ns, uid?: u}
      persistentVolumeReclaimPolicy?: {$one: [Retain, Recycle]}
      mountOptions??: {$some: [a, b]}
      $with: {$fixed: {$one: [{hostPath: {path: /srv}}, {local: {path: /srv}, nodeAffinity: {required: *nodeSelector}}]}}
    status: {phase?: {$one: [Available, Bound]}, message?: m}
  v1 ServiceAccount:
    metadata: *metadata
    secrets?: {$some: [{name: a}, {name: b, namespace??: ns}, {name: c}]}
    imagePullSecrets?: {$some: [{name: a}, {name: b}]}
    automountServiceAccountToken?: *flag
  v1 Service:
    metadata: *metadata
    spec:
      ports: *servicePorts
      selector?: {app: {$one: [a, b]}, tier?: t}
      publishNotReadyAddresses??: *flag
      $withAffinity: {$one: [{}, {}, {sessionAffinity: ClientIP, sessionAffinityConfig?: {clientIP: {timeoutSeconds: 60}}}]}
      $with:
        $one:
          - {type?: ClusterIP, externalIPs??: [192.0.2.9]}
          - {clusterIP?: None}
          - {type: NodePort, externalTrafficPolicy??: Local}
          - {type: NodePort, ports: {$many: [{name: a, port: 1, nodePort: {$one: [30001, 30002]}}, {name: mqtt, port: 1883}]}}
          - {type: LoadBalancer, externalTrafficPolicy?: Local, allocateLoadBalancerNodePorts??: false}
          - {type: ExternalName, externalName: example.com}
    status: {conditions?: *standardConditions, loadBalancer??: {ingress: [{ip: 192.0.2.7}]}}
  apps/v1 ControllerRevision:
    metadata: *metadata
    revision?: {$one: [1, 2]}
    data: {$fixed: {a?: {b: 1}, c: [1]}}
  apps/v1 DaemonSet:
    metadata: *metadata
    spec:
      $with: *workload
      updateStrategy?: {$one: [{type: OnDelete}, {type?: RollingUpdate, rollingUpdate?: {maxUnavailable: {$one: [2, 10%]}}}]}
    status: {numberReady?: 1, desiredNumberScheduled: {$one: [1, 2]}, conditions?: *conditions}
  apps/v1 Deployment:
    metadata: *metadata
    spec:
      $with: *workload
      replicas?: *replicas
      paused??: *flag
      strategy?: {$one: [{type: Recreate}, {type?: RollingUpdate, rollingUpdate?: {maxSurge: {$one: [1, 50%]}}}]}
    status: *replicaStatus
  apps/v1 ReplicaSet:
    metadata: *metadata
    spec: {$with: *workload, replicas?: *replicas}
    status: *replicaStatus
  apps/v1 StatefulSet:
    metadata: *metadata
    spec:
      $with: *workload
      $withFixed: {$fixed: {serviceName?: s, volumeClaimTemplates?: [{metadata: {name: claim}, spec: *claim}]}}
      replicas?: *replicas
      updateStrategy?: {$one: [{type: OnDelete}, {type?: RollingUpdate, rollingUpdate?: {partition: 1}}]}
      persistentVolumeClaimRetentionPolicy??: {whenScaled: Delete}
    status: *replicaStatus
  batch/v1 CronJob:
    metadata: *metadata
    spec:
      schedule: {$one: ["0 0 1 1 *", "@daily"]}
      suspend?: *flag
      jobTemplate: {metadata??: {labels: *labels}, spec: {template: *jobTemplate, backoffLimit?: 2}}
    status: {lastScheduleTime?: *time, active?: {$some: [{name: a}, {name: b}]}}
  batch/v1 Job:
    metadata: *metadata
    spec:
      template: {$fixed: *jobTemplate}
      parallelism?: {$one: [1, 2]}
      completions: 2
      suspend??: *flag
      ttlSecondsAfterFinished??: {$one: [0, 60]}
    status: {active?: {$one: [0, 1]}, conditions?: *conditions}
  policy/v1 PodDisruptionBudget:
    metadata: *metadata
    spec: {selector?: *selector, $with: {$one: [{minAvailable: {$one: [1, 50%]}}, {maxUnavailable: 0}]}}
    status: {currentHealthy?: 1, disruptedPods??: {a: *time}, conditions?: *standardConditions}
  coordination.k8s.io/v1 Lease:
    metadata: *metadata
    spec?: {holderIdentity?: {$one: [a, ""]}, leaseDurationSeconds?: 10, renewTime?: *microTime}
  discovery.k8s.io/v1 EndpointSlice:
    metadata: *metadata
    addressType: IPv4
    endpoints?: {$some: [{addresses: [192.0.2.1], conditions?: {ready: *flag}}, {addresses: [192.0.2.2], hostname?: h}]}
    ports?: {$some: [{port: 80}, {name: dns, port: 53, protocol: UDP}]}
  networking.k8s.io/v1 NetworkPolicy:
    metadata: *metadata
    spec:
      podSelector?: *selector
      policyTypes??: {$some: [Ingress, Egress]}
      ingress?: {$some: [{from?: *peers, ports?: *policyPorts}]}
      egress??: {$some: [{to?: *peers, ports?: *policyPorts}]}
  scheduling.k8s.io/v1 PriorityClass:
    metadata: *metadata
    $with: {$fixed: {value?: {$one: [0, 100]}, preemptionPolicy?: Never}}
    description?: {$one: [a, ""]}
    globalDefault??: false
  node.k8s.io/v1 RuntimeClass:
    metadata: *metadata
    handler: {$fixed: {$one: [a, b]}}
    overhead?: {podFixed: {cpu?: "0.1", memory?: 1Mi}}
    scheduling?: {nodeSelector?: {a?: b, c?: d}, tolerations?: *tolerations}
  storage.k8s.io/v1 StorageClass:
    metadata: *metadata
    provisioner: example.com/p
    $with: {$fixed: {parameters?: {a?: b}, reclaimPolicy?: Retain, volumeBindingMode?: WaitForFirstConsumer}}
    allowVolumeExpansion?: *flag
    mountOptions?: {$some: [a, b]}
  rbac.authorization.k8s.io/v1 Role: {metadata: *metadata, rules?: *rules}
  rbac.authorization.k8s.io/v1 ClusterRole: {metadata: *metadata, rules?: *rules}
  rbac.authorization.k8s.io/v1 RoleBinding:
    metadata: *metadata
    roleRef: {$fixed: {kind: {$one: [Role, ClusterRole]}, name: r, apiGroup?: rbac.authorization.k8s.io}}
    subjects?: *subjects
  rbac.authorization.k8s.io/v1 ClusterRoleBinding:
    metadata: *metadata
    roleRef: {$fixed: {kind: ClusterRole, name: {$one: [r, s]}}}
    subjects?: *subjects
  v1 LimitRange:
    metadata: *metadata
    spec?:
      limits:
        $some:
          - {type: Container, max?: {cpu: {$one: ["2", "4"]}}, min?: {memory: 1Mi}, default?: {cpu: 500m}}
          - {type: Pod, max: {memory: {$one: [1Gi, 2Gi]}}}
          - {type: PersistentVolumeClaim, min: {storage: 1Gi}}
  v1 ResourceQuota:
    metadata: *metadata
    spec?:
      hard?: {pods?: {$one: [1, "2"]}, limits.cpu?: {$one: ["0.5", 2000m]}}
      $with: {$fixed: {scopes??: [NotTerminating]}}
    status: {hard?: {pods: "2"}, used?: {pods: {$one: ["0", "1"]}}}
  networking.k8s.io/v1 Ingress:
    metadata: *metadata
    spec:
      ingressClassName?: {$one: [a, b]}
      defaultBackend: &backend {service: {name: {$one: [a, b]}, port: {$one: [{number: 80}, {name: http}]}}}
      rules?:
        $some:
          - {host?: example.com, http: {paths: [{path: {$one: [/, /a]}, pathType: Prefix, backend: *backend}]}}
          - {host: b.example.com}
      tls??: {$some: [{hosts: [example.com], secretName?: s}]}
    status: {loadBalancer?: {ingress: {$some: [{ip: 192.0.2.7}, {hostname: example.com}]}}}
  networking.k8s.io/v1 IngressClass:
    metadata: *metadata
    spec: {controller: {$fixed: {$one: [example.com/a, example.com/b]}}, parameters?: {kind: K, name: {$one: [a, b]}}}
  autoscaling/v1 HorizontalPodAutoscaler:
    metadata: *metadata
    spec:
      $with: &scaling
        scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {$one: [a, b]}}
        minReplicas?: {$one: [1, 2]}
        maxReplicas: {$one: [3, 5]}
      targetCPUUtilizationPercentage?: {$one: [50, 80]}
    status: {currentReplicas?: 1, desiredReplicas: {$one: [1, 2]}}
  autoscaling/v2 HorizontalPodAutoscaler:
    metadata: *metadata
    spec:
      $with: *scaling
      metrics?:
        $some:
          - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: {$one: [50, 70]}}}}
          - {type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 64Mi}}}
      behavior??: {scaleDown?: {stabilizationWindowSeconds: 60}, scaleUp?: {selectPolicy: Min}}
    status: {currentReplicas?: 1, desiredReplicas: {$one: [1, 2]}, conditions?: *conditions}
