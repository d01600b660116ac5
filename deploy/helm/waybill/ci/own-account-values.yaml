# The hosts and both jobs use an account that the operator has made.
image: { repository: registry.example.com/waybill }
database: { url: "postgres://localhost/waybill" }
http: { trustedProxies: [10.0.0.0/8] }
purge: { schedule: "30 3 * * *" }
serviceAccount: { name: deliveries }
serviceMonitor: { enabled: true }
