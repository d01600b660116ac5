"""Checks what no schema does: that the objects which `helm template` has printed find each other."""

import sys
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

Object = dict[str, Any]

# The account that ci/own-account-values.yaml says the operator has made.
OWN_ACCOUNT = "deliveries"


def installed_at(one: Object) -> float:
    """Helm installs hooks by their weight, and all other objects after them."""
    annotations = one["metadata"].get("annotations", {})
    return int(annotations.get("helm.sh/hook-weight", 0)) if "helm.sh/hook" in annotations else float("inf")


def faults(objects: list[Object]) -> list[str]:
    def every(*kinds: str) -> list[Object]:
        return [one for one in objects if one["kind"] in kinds]

    found = []
    for workload in every("Job", "CronJob", "StatefulSet"):
        pod = workload["spec"].get("jobTemplate", workload)["spec"]["template"]["spec"]
        made = [one for one in every("ServiceAccount") if installed_at(one) <= installed_at(workload)]
        if pod.get("serviceAccountName") not in [OWN_ACCOUNT, *(one["metadata"]["name"] for one in made)]:
            found.append(f"the {workload['kind']} has no service account that exists when it starts")
    for monitor in every("ServiceMonitor"):
        wanted = monitor["spec"]["selector"]["matchLabels"].items()
        selected = [one for one in every("Service") if wanted <= one["metadata"]["labels"].items()]
        if [one["spec"].get("clusterIP") for one in selected] != ["None"]:
            found.append("the ServiceMonitor does not select just the service that names each host")
    for route in every("HTTPRoute"):
        ports = [{"name": one["metadata"]["name"], "port": one["spec"]["ports"][0]["port"]} for one in every("Service")]
        if route["spec"]["rules"][0]["backendRefs"][0] not in ports:
            found.append("the HTTPRoute leads to no service")
    return found


sys.exit("\n".join(faults([one for one in yaml.safe_load_all(Path(sys.argv[1]).read_text()) if one])) or None)
