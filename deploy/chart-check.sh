#!/usr/bin/env bash
# `make chart-check`: lints the Helm chart, and holds what it renders against the schemas of Kubernetes.
set -euo pipefail
cd "$(dirname "$0")/.."

chart=deploy/helm/waybill
rendered=$(mktemp --suffix .yaml)
trap 'rm -f "$rendered"' EXIT
for values in "$chart"/ci/*-values.yaml; do
    target/tools/helm/helm lint --strict --quiet "$chart" --values "$values"
    target/tools/helm/helm template waybill "$chart" --values "$values" >"$rendered"
    # It warns that it has no schemas for HTTPRoute and ServiceMonitor, which are not part of Kubernetes.
    target/tools/python/bin/kubernetes-validate --strict --quiet "$rendered"
    target/tools/python/bin/python tests/tools/chart_references.py "$rendered"
done

if target/tools/helm/helm template waybill "$chart" --values "$values" --set http.prot=1 >"$rendered" 2>&1 || ! grep -q prot "$rendered"; then
    echo "chart-check: $chart/values.schema.json does not refuse a mistyped key" >&2
    exit 1
fi

version=$(sed -n 's/^version = //p' Cargo.toml)
grep -qxF "appVersion: $version" "$chart/Chart.yaml" || {
    echo "chart-check: set version and appVersion in $chart/Chart.yaml to $version, as in Cargo.toml" >&2
    exit 1
}
