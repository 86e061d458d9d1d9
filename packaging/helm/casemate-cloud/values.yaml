# The image of the front ends and the HSMs. A new value upgrades the HSMs one at a time.
image: casemate:0.4.0
# Names of Secrets.
imagePullSecrets: []

# The Secret made of the directory that `casemate-cloud create-credentials` wrote.
credentialsSecret: casemate-credentials
# A Secret whose key `url` is a postgres:// URL.
databaseSecret: casemate-database
# A kubernetes.io/tls Secret for the API. By default, the certificate among the credentials is used.
tlsSecret: ""

# The regions served. Empty means any; set it in production, because quotas count per region.
regions: []
# Further tables of cloud.toml, such as [quotas], [limits] and [kms].
extraConfig: ""
# Where the front ends reach the Kubernetes API.
apiServer: https://kubernetes.default.svc

service:
  type: ClusterIP
  clusterIP: ""
  annotations: {}

frontEnd:
  replicas: 2
  # Each front end's volume holds its event log and the service clusters' backups: 25 kB per KMS key.
  storageClass: ""
  volumeSize: 50Gi
  resources:
    requests: {cpu: 250m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []

hsms:
  # Required: a /16 to /26 inside the cluster's Service CIDR that other Services do not use.
  network: ""
  # Values of topology.kubernetes.io/zone for the availability zones a, b, c and so on.
  # Without them, the HSMs of a cluster only prefer different nodes.
  zones: []
  serviceClusters: 1
  serviceHsms: 3
  # How long an HSM may be down before it is replaced. Moving a pod and its volume takes minutes.
  graceSeconds: 300
  storageClass: ""
  volumeSize: 10Gi
  # Allow about 1 KiB of memory per key, and twice that as a limit.
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []

# Setting `backup` stops the front ends and runs `casemate-cloud recover` as a Job.
recovery:
  # A file in backups/ of the volume, such as service-1.1767225600000.backup.
  backup: ""
  # The volume's claim. By default, that of the first front end.
  claim: ""
  # A Secret with the key `recovery.key`.
  keySecret: casemate-recovery-key
