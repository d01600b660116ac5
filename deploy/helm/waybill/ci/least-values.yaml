# The least that an installation sets, and one bundle. `make dist-check` runs this.
image: { repository: registry.example.com/waybill }
database: { url: "postgres://localhost/waybill" }
http: { trustedProxies: [10.0.0.0/8] }
bundles:
  partners:
    acme: { configMap: acme }
envFrom: [{ secretRef: { name: queries } }]
