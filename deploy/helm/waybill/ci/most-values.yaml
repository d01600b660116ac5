# Turns on every other part of the templates, for `make chart-check`.
image: { repository: registry.example.com/waybill, tag: "1", pullSecrets: [{ name: registry }] }
database: { url: "postgres://db-1,db-2/waybill?target_session_attrs=read-write" }
purge: { schedule: "30 3 * * *" }
http: { address: "[::]", publicUrl: "https://waybill.example.com", tlsSecret: waybill-tls }
config: |
  [retention]
  history = "400 days"
bundles:
  volume: { persistentVolumeClaim: { claimName: bundles, readOnly: true } }
  path: current/partners
secrets: [webhooks, database.ca]
data: { storageClass: fast }
ingress: { enabled: true, className: traefik, host: waybill.example.com, tlsSecret: public-tls, annotations: { a: b } }
httpRoute: { enabled: true, parentRefs: [{ name: public, namespace: gateway, sectionName: https }], host: waybill.example.com }
serviceMonitor: { enabled: true, labels: { release: prometheus }, tlsConfig: { serverName: waybill.example.com } }
networkPolicy: { from: [{ namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: ingress } } }] }
serviceAccount: { annotations: { a: b } }
env: [{ name: WAYBILL_WORKER_CONCURRENCY, value: "16" }]
podAnnotations: { a: b }
affinity: { nodeAffinity: {} }
topologySpreadConstraints: [{ maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway }]
initContainers: [{ name: proxy, image: registry.example.com/proxy, restartPolicy: Always }]
extraVolumes: [{ name: share, nfs: { server: files.example.com, path: /out } }]
extraVolumeMounts: [{ name: share, mountPath: /mnt/share }]
nodeSelector: { kubernetes.io/os: linux }
tolerations: [{ key: dedicated, operator: Exists }]
