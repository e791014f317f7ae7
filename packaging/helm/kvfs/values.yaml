# Number of servers. Before you lower it, run `kvfs cluster remove` for the last ones.
replicas: 3
# Seconds for which a server must stay ready before an upgrade restarts the next one. Kubernetes
# 1.33.4 ignores it, and 1.34.3 does not.
minReadySeconds: 30
# Whether Helm refuses an upgrade that could stop a server while another one is not ready.
checkUpgrade: true
# The most seconds for which the server of a deleted pod keeps running because another one is
# missing. 0 switches that off.
holdSeconds: 3600

image:
  repository: kvfs
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Required: a Secret with the key KVFS_CLUSTER_SECRET. Each of its keys becomes a variable, so it can
# also have KVFS_ROOT_USER, KVFS_ROOT_PASSWORD and KVFS_METRICS_TOKEN.
existingSecret: ""

# Whether servers on new volumes wait for `kvfs cluster recover --from TARGET` instead of creating an
# empty store. The Secret must have the saved cluster secret. Install without --wait, because no pod
# is ready until the data is back. Switch it off before you add servers, which would wait as well.
awaitRestore: false

# Buckets to create. NAME:public allows anonymous reads.
buckets: []
# Further settings, such as KVFS_REDUNDANCY: 4+2. They replace variables that the chart sets.
env: {}

# The text of a file for `kvfs apply`, which a Job runs after each install and upgrade. The Secret
# needs KVFS_ROOT_USER, KVFS_ROOT_PASSWORD and each variable that the file names in `secret_env`.
# Its lists `policies`, `groups` and `keys` replace those in the store.
apply: ""
# A ConfigMap whose key ca.crt has the CA of OIDC providers. For the tokens of this cluster's
# service accounts, that is kube-root-ca.crt.
oidcCaConfigMap: ""
# Whether the servers get the token of their service account, with which they can read the keys of
# this cluster's issuer.
oidcSendsToken: false

# Continuous copies of buckets, each with `name`, `from`, `to`, `existingSecret` and optionally `args`.
# The Secret has KVFS_ACCESS_KEY_ID and KVFS_SECRET_ACCESS_KEY for the source, and AWS_ACCESS_KEY_ID
# and AWS_SECRET_ACCESS_KEY for the target.
mirrors: []

# Backups that this site pulls from other stores. Each has a `name`, the URL `from`, and as its target
# either the URL `to` of a bucket or an `existingClaim`. Its `existingSecret` is mounted at /secret. That
# has the key file in backup.key, and for a bucket AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
#   - { name: a, from: "https://site-a:9000", existingClaim: a, existingSecret: a, args: [--keep, 30d] }
# For a release without servers of its own, set `replicas` to 0 and leave the top-level
# `existingSecret` empty.
backups: []

# An empty storageClass means the default one. Later changes need the steps in
# docs/operations/deploy/kubernetes.md.
metadata:
  size: 10Gi
  storageClass: ""
disks:
  count: 1
  size: 100Gi
  storageClass: ""

# KVFS_MEMORY follows the requested memory.
resources:
  requests:
    memory: 1Gi
# Whether two servers must be on different hosts. They count as different failure domains.
onePerHost: true
nodeSelector: {}
tolerations: []
# Spreads the servers over zones, and makes each zone a failure domain. It needs Kubernetes 1.35.
# Use at least three zones.
zones: false
# Seconds for which a stopping server still serves, until the Service has dropped it. With fewer
# than three replicas or without holdSeconds, it needs Kubernetes 1.30.
preStopSeconds: 5

# Replaces the security context of all pods, which runs them as user and group 10001. OpenShift
# chooses the user itself, and needs { runAsNonRoot: true }.
podSecurityContext: {}
# Further volumes of the servers, such as a Secret for KVFS_MASTER_KEY_FILE.
extraVolumes: []
extraVolumeMounts: []
# For the pods of the servers, such as the annotations for the injector of Vault Agent.
podAnnotations: {}
podLabels: {}
# The service account of the servers.
serviceAccount:
  create: false
  # Default: the name of the release with `create`, and else the default account of the namespace.
  name: ""
  annotations: {}
  # Whether the pods get its token, which Vault's Kubernetes login needs.
  automount: false

tls:
  # A Secret with tls.crt and tls.key. The S3 port then serves only HTTPS. The certificate must
  # cover the name of the Service, which is that of the release, or else the name in `host`.
  existingSecret: ""
  # The key of that Secret by which the Job, mirrors and Prometheus verify the certificate.
  caKey: ca.crt
  # A name in the certificate that leads to the Service. Default: the name of the release.
  host: ""

service:
  type: ClusterIP
  port: 9000
ingress:
  enabled: false
  host: ""
  className: ""
  tlsSecret: ""
  # The chart already switches off the body size limit and the request buffering of ingress-nginx.
  # For another controller, add the annotations that do the same.
  annotations: {}
# Serves buckets as static websites, on the port `website` of the Service.
websites:
  enabled: false
  # Its subdomains are buckets. With an Ingress, `*.DOMAIN` leads to this port.
  domain: ""
# For the Prometheus operator. It needs KVFS_METRICS_TOKEN in the Secret.
serviceMonitor:
  enabled: false
