# docs/kubernetes.md explains how to install, scale, upgrade and back up.

# For `condition: kvs.enabled` in a chart that has this one as a dependency. Only Helm reads it.
enabled: true
# Shared with a parent chart. Other keys are ignored.
global:
  # Replaces the registry of `image.repository`.
  imageRegistry: ''
  imagePullSecrets: []

# Replaces "kvs" in names and labels, as the alias of a dependency does.
nameOverride: ''
# Prefix of the names of all objects. Default: the name of the release, with "-kvs" if it lacks that.
fullnameOverride: ''
# Labels of all objects and pods.
commonLabels: {}
# DNS domain of the Kubernetes cluster. It is part of the servers' addresses and of the certificate.
clusterDomain: cluster.local
# Address on which the daemons listen. Use '[::]' if pods have IPv6 addresses.
listenHost: 0.0.0.0

# No image is published: build deploy/Containerfile, and push it to your registry.
image:
  repository: kvs
  # Default: the appVersion of the chart.
  tag: ''
  # sha256:…, which takes precedence over the tag.
  digest: ''
  pullPolicy: IfNotPresent
  pullSecrets: []

tls:
  # secret: you create the Secrets. cert-manager: it creates and renews them.
  # none: every pod that reaches the ports can read, change and delete all data.
  source: secret
  # Names of Secrets with the keys ca.crt, tls.crt and tls.key. Defaults: PREFIX-node-tls,
  # PREFIX-root-tls and PREFIX-monitor-tls. The last one is needed only for the PodMonitor.
  secrets:
    node: ''
    root: ''
    monitor: ''
  certManager:
    # Default: a CA for this release. Every certificate of an issuer is accepted by kvs, so do not
    # name one that other teams can use. Example: { name: kvs-vault, kind: Issuer }
    issuerRef: {}
    duration: 2160h
    # More than 30 days, from which on kvs warns.
    renewBefore: 1080h
    # Further names of the node certificate, such as that of a load balancer.
    dnsNames: []
    # Users that get a client certificate, each in the Secret PREFIX-USER-tls.
    users: []

servers:
  # Change it with `helm upgrade`, which drains servers before it removes them.
  replicas: 3
  # Options of kvs-server, without dashes: docs/configuration.md. Example: { memory: 1GiB }
  options: {}
  # Kubernetes does not let an upgrade change these.
  storage:
    size: 10Gi
    # Default: the default class of the cluster.
    className: ''
  # The caches take an eighth of the memory limit. You may add `limits.cpu`: a server at
  # its limit answers later, and stays in sync.
  resources:
    requests: { cpu: 500m, memory: 1Gi }
    limits: { memory: 2Gi }
  # Time for which a pod must be ready before a rolling update stops the next one.
  minReadySeconds: 10
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ''
  terminationGracePeriodSeconds: 30
  # Added to those of the chart. Example: [{ name: TZ, value: UTC }]
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  # With `restartPolicy: Always`, such a container is a sidecar.
  initContainers: []

viewLeaders:
  # One is active, and the others stand by.
  replicas: 3
  # Options of kvs-viewleader. Some, such as `replicas` and `buckets`, apply only to a new cluster.
  options: {}
  # On a busy node, the request decides whether a view leader answers before a standby takes over.
  resources:
    requests: { cpu: 250m, memory: 192Mi }
    limits: { memory: 1Gi }
  minReadySeconds: 10
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ''
  terminationGracePeriodSeconds: 30
  # Added to those of the chart. Example: [{ name: TZ, value: UTC }]
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  # With `restartPolicy: Always`, such a container is a sidecar.
  initContainers: []

# How servers are spread, and view leaders likewise. With `required`, a pod stays pending rather than
# share a node, or make the zones uneven.
spread:
  nodes: preferred
  zones: preferred

# The Service for clients. Both ports lead to the servers that are ready.
service:
  type: ClusterIP
  loadBalancerClass: ''
  loadBalancerSourceRanges: []
  annotations: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

monitoring:
  # The first two need the Prometheus operator. Its selectors may need `labels`.
  podMonitor:
    enabled: false
    interval: 15s
    labels: {}
  # The rules and the dashboard cover all kvs clusters, so enable them in one release only.
  rules:
    enabled: false
    labels: {}
  dashboard:
    enabled: false
    labels: { grafana_dashboard: '1' }

backup:
  # s3://BUCKET/PREFIX/, or a directory of `volumeMounts`. It ends with "/". Empty: no backups.
  to: ''
  schedule: '0 3 * * *'
  # Default: that of the control plane. Example: Etc/UTC
  timeZone: ''
  suspend: false
  # Number of backups that are kept; 0: all.
  keep: 14
  # A run that takes longer is stopped, because it would hold back all later ones.
  activeDeadlineSeconds: 21600
  # The following values apply to the restore, too.
  # Name of a Secret whose `backup.key` is from `kvs-client backup keygen`. Empty: no encryption.
  keySecret: ''
  # For credentials, AWS_REGION and AWS_ENDPOINT_URL. Example: [{ secretRef: { name: kvs-s3 } }]
  envFrom: []
  env: []
  # For roles of a cloud, such as eks.amazonaws.com/role-arn.
  serviceAccountAnnotations: {}
  volumes: []
  volumeMounts: []
  resources:
    requests: { cpu: 100m, memory: 256Mi }
    limits: { memory: 1Gi }

# Only `kubectl create job restore --from=cronjob/PREFIX-restore` restores.
restore:
  # A backup, or a place for the newest one there. Default: `backup.to`.
  from: ''
  # Options of `kvs-client restore`. Example: { existing: keep, with-users: true }
  options: {}

# For the pods of the jobs that drain, back up and restore.
jobs:
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ''
