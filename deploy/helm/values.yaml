# docs/operations/kubernetes.md explains how to install, scale, back up and recover.

# Three survive the loss of one, and five the loss of two. More members give no more room.
replicas: 3

# The number of shards. Each has `replicas` pods, and a part of the data. Before you lower this, run `raftkv shard remove`.
groups: 1
# The numbers up to `groups` that were removed. A number is never used again.
removedGroups: []

image:
  # Required. `make image` builds the image.
  repository: ""
  # Empty: the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# True: a new image can be undone with `helm rollback`, until you run `raftkv upgrade finalize`.
holdUpgrade: false

# Members use half of the memory limit, by the sizing rule in docs/operations/memory.md. That is the automatic limit, or
# maxmemory if `settings` has an eviction policy or the installation already has maxmemory.
resources:
  requests: {cpu: 100m, memory: 1Gi}
  limits: {memory: 1Gi}

storage:
  # Six times the data, and 2 GB more. If you raise it later, Helm prints the commands that expand the volumes.
  size: 8Gi
  # Empty: the default class.
  className: ""

# ClientIP sends all connections of a client pod to one member, as CLIENT TRACKING with REDIRECT needs. None spreads them.
sessionAffinity: ClientIP

# A Secret with the key "password". Empty: the pods make a password.
existingSecret: ""

tls:
  # Members always use TLS with each other. For clients: optional or required.
  clients: optional
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager makes it. Empty: the pods make a certificate.
  existingSecret: ""
  # PEM certificates that the pods trust instead of ca.crt. While you change the CA, give the old and the new one.
  caBundle: ""

backup:
  # The archive, such as s3://backups/shop. Empty: there is none.
  url: ""
  # A Secret with variables such as AWS_ACCESS_KEY_ID. Empty: the role of the service account is used.
  existingSecret: ""
  # Public keys of age. Empty: the archive is not encrypted.
  encryptTo: ""

# A PodMonitor, and a PrometheusRule with alerts. Both need the Prometheus operator. The alerts bring the metrics along.
metrics: false
alerts: false

# Extensions to load, such as [shop:stock]. Their modules must be in the image.
extensions: []

# Any setting of conf/raftkv.toml, such as {redis.eviction_policy: allkeys-lru}.
settings: {}

# Labels for all objects, such as the one that your Prometheus selects.
labels: {}
serviceAccountAnnotations: {}
podAnnotations: {}

# False lets pods share a node. Use that only to try raftkv.
onePodPerNode: true
nodeSelector: {}
tolerations: []
priorityClassName: ""

# The pods' user, group and fsGroup. "auto" leaves them to the platform, as OpenShift requires.
userId: 999

# Additions to the member's container, in the syntax of a pod. For example, the CA of a private S3 server.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Replaces the release's name in all names and labels. Set it in a subchart. Changing it starts a new, empty cluster.
fullnameOverride: ""
# Only for the `condition` of a parent chart.
enabled: true
