# One workload of each kind. Only the Deployment gets a pod.
apiVersion: v1
kind: List
items:
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: app}
  spec:
    selector:
      matchLabels: {app: app}
      matchExpressions: [{key: tier, operator: In, values: [front, back]}, {key: canary, operator: DoesNotExist}]
    template:
      metadata: {labels: {app: app, tier: front}, annotations: {note: first}}
      spec:
        terminationGracePeriodSeconds: 1
        volumes: [{name: data, emptyDir: {}}]
        containers:
        - name: app
          image: busybox
          command: [sh, -c, "echo serving; sleep 3600"]
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          resources: {limits: {memory: 16Mi}}
- apiVersion: v1
  kind: Service
  metadata: {name: app}
  spec: {selector: {app: app}, ports: [{port: 80}]}
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: idle}
  spec:
    replicas: 0
    selector: {matchLabels: {app: idle}}
    template: &idle
      metadata: {labels: {app: idle}}
      spec:
        nodeSelector: {site: elsewhere}
        tolerations: [{key: edge, operator: Exists}]
        serviceAccountName: default
        initContainers: [{name: setup, image: busybox}]
        containers: [{name: app, image: busybox}]
    volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
- apiVersion: apps/v1
  kind: DaemonSet
  metadata: {name: idle}
  spec: {selector: {matchLabels: {app: idle}}, template: *idle}
- apiVersion: v1
  kind: ReplicationController
  metadata: {name: idle}
  spec: {replicas: 0, template: *idle}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: idle}
  spec: &job
    suspend: true
    activeDeadlineSeconds: 60
    template: {spec: {restartPolicy: Never, containers: [{name: app, image: busybox}]}}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: idle}
  spec: {schedule: "0 3 * * *", suspend: true, jobTemplate: {spec: *job}}
