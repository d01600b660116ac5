# docs/guides/operation/kubernetes.md explains these values. The chart creates no Secret, so no password is in a release.

image:
  # Required. Where you have pushed the image.
  repository: ""
  # By default, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

replicas: 2
roles: [api, worker, upkeep]

database:
  # Required. The URL of the database, without a password.
  url: ""
  # The Secret with a key for each login, such as WAYBILL_PASSWORD_WORKER. Leave it empty if the logins need no passwords.
  passwordsSecret: waybill-passwords
  # The logins whose passwords the hosts get. Commands in a pod need `reader`, `api` and `corrector`.
  logins: [api, worker, dispatcher, recovery, reconciler, corrector, reader]
  # The Secret whose key WAYBILL_ADMIN_URL has the URL with an administrator's login. No host gets it.
  adminSecret: waybill-admin

migration:
  # Whether a job runs `waybill migrate` before each installation and upgrade.
  enabled: true
  # Whether that job gives each login its password from passwordsSecret. Turn it off if something else manages them.
  setPasswords: true
  # Further options of `waybill migrate`.
  extraArgs: []

purge:
  # When `waybill purge` runs, such as "30 3 * * *". It needs [retention] in `config`.
  schedule: ""

http:
  # Use "[::]" in a cluster with IPv6.
  address: 0.0.0.0
  port: 8470
  # The URL at which people reach the hosts.
  publicUrl: ""
  # One of these two is required: the networks of the proxies that end TLS, or a Secret with tls.crt and tls.key.
  trustedProxies: []
  tlsSecret: ""

# The text of waybill.toml. The values above, and shutdownSeconds, override its keys.
config: ""
# Whether a change of `config` replaces the pods. If not, send SIGHUP to the hosts once the file has arrived.
restartOnConfigChange: true

bundles:
  # For each bundle's name, the ConfigMap and the Secret whose keys are its files: { acme: { configMap: acme, secret: acme } }
  partners: {}
  # Or a volume of any kind with a directory for each bundle: { persistentVolumeClaim: { claimName: bundles, readOnly: true } }
  volume: {}
  # The directory in that volume that holds the bundles.
  path: ""

# The names of Secrets to mount, each at /etc/waybill/secrets/NAME. The jobs get them too.
secrets: []

# Each pod's own volume, for the journal, the spool and compiled plugins.
data:
  size: 10Gi
  storageClass: ""

# How long a host that stops waits for its deliveries.
shutdownSeconds: 60

resources:
  requests: { cpu: 250m, memory: 256Mi }

# People reach the hosts through a Gateway, or through an ingress.
httpRoute:
  enabled: false
  # The Gateway, and its listener for HTTPS: [{ name: public, namespace: gateway, sectionName: https }]
  parentRefs: []
  host: ""
  # The time limit of a request. "0s" means none, which uploads and streams of events need. Empty leaves it to the Gateway.
  timeout: 0s
  annotations: {}

ingress:
  enabled: false
  className: ""
  host: ""
  tlsSecret: ""
  annotations: {}

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  # The Secret whose key `token` has a token with the role `reader` for all tenants.
  tokenSecret: waybill-metrics
  # The labels by which your Prometheus selects its monitors.
  labels: {}
  # Required with http.tlsSecret: { serverName: waybill.example.com }, and `ca` if the authority is private.
  tlsConfig: {}

networkPolicy:
  # If there are any, only these peers can reach the hosts. Name the proxies and Prometheus.
  from: []

serviceAccount:
  # An account of your own, for the hosts and the jobs. Otherwise the chart makes one, and a second for the migration job.
  name: ""
  # For the accounts that the chart makes. For example, those that give the pods a role for a bucket or a database's proxy.
  annotations: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  # Mounted secrets belong to root. The host reads them through this group.
  fsGroup: 10001
  # Otherwise each start would open the cache of compiled plugins to the group, and the host would refuse it.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

# These go into the hosts' pods as they are.
env: []
envFrom: []
podAnnotations: {}
affinity: {}
topologySpreadConstraints: []
# These also go into the pods of the jobs.
initContainers: []
extraVolumes: []
extraVolumeMounts: []
nodeSelector: {}
tolerations: []
