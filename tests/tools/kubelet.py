"""Stands in for Kubernetes: lays out the volumes of a rendered pod, and prints a shell script that starts its container.

Volumes get the links, owners and modes that the kubelet gives them. Run it again to update them under a running container.
The container's user, variables and entry point are those of deploy/Dockerfile, unless the pod has its own. Only root can
change owners and users. There is no isolation, and the probes are left to the caller.
"""

import argparse
import json
import os
import shlex
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

Object = dict[str, Any]
Files = dict[str, bytes]

IS_ROOT = os.geteuid() == 0


class Cluster:
    """The chart's objects, and the ConfigMaps and Secrets that an operator has made."""

    def __init__(self, rendered: Path, own: Path) -> None:
        self.objects: list[Object] = [one for one in yaml.safe_load_all(rendered.read_text()) if one]
        self.own = own

    def only(self, kind: str) -> Object:
        (found,) = (one for one in self.objects if one["kind"] == kind)
        return found

    def files(self, kind: str, source: Object) -> Files:
        name = source.get("name") or source["secretName"]
        if kind == "configMap" and name == self.only("ConfigMap")["metadata"]["name"]:
            files = {key: text.encode() for key, text in self.only("ConfigMap")["data"].items()}
        else:
            files = {file.name: file.read_bytes() for file in (self.own / kind / name).iterdir()}
        return {item["path"]: files[item["key"]] for item in source["items"]} if "items" in source else files

    def variables(self, container: Object) -> dict[str, str]:
        variables: dict[str, str] = {}
        for source in container.get("envFrom", []):
            variables |= {key: value.decode() for key, value in self.files("secret", source["secretRef"]).items()}
        for one in container["env"]:
            if "value" in one:
                variables[one["name"]] = one["value"]
            else:
                source = one["valueFrom"]["secretKeyRef"]
                variables[one["name"]] = self.files("secret", source)[source["key"]].decode()
        return variables


def give(path: Path, mode: int, group: int) -> None:
    if IS_ROOT:
        os.chown(path, 0, group)
    path.chmod(mode)


def project(directory: Path, files: Files, mode: int, group: int) -> None:
    """Each file is a link through `..data`, which one rename points to a new directory."""
    give(directory, 0o2755, group)
    new = Path(tempfile.mkdtemp(prefix="..", dir=directory))
    give(new, 0o2755, group)
    for name, content in files.items():
        (new / name).write_bytes(content)
        give(new / name, mode | 0o440, group)
    (directory / "..data_tmp").symlink_to(new.name)
    (directory / "..data_tmp").rename(directory / "..data")
    for name in files:
        if not (directory / name).is_symlink():
            (directory / name).symlink_to(f"..data/{name}")
    for old in directory.iterdir():
        if not old.is_symlink() and old != new:
            shutil.rmtree(old)
        elif not old.exists():
            old.unlink()


def claim(directory: Path, security: Object) -> None:
    """Opens everything in a persistent volume to the pod's group, as the kubelet does at each start unless it is told not to."""
    if security.get("fsGroupChangePolicy") == "OnRootMismatch" and directory.stat().st_mode & 0o2770 == 0o2770:
        return
    if IS_ROOT:
        os.chown(directory, 0, security["fsGroup"])
    for path in [directory, *directory.rglob("*")]:
        path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))


def mount(cluster: Cluster, workload: Object, name: str, directory: Path) -> None:
    pod = workload["template"]["spec"]
    group = pod["securityContext"]["fsGroup"]
    directory.mkdir(parents=True, exist_ok=True)
    if any(one["metadata"]["name"] == name for one in workload.get("volumeClaimTemplates", [])):
        claim(directory, pod["securityContext"])
        return
    (volume,) = (one for one in pod["volumes"] if one["name"] == name)
    ((kind, source),) = ((key, value) for key, value in volume.items() if key != "name")
    if kind == "emptyDir":
        give(directory, 0o2777, group)
        return
    files: Files = {}
    for part in source["sources"] if kind == "projected" else [{kind: source}]:
        ((part_kind, part_source),) = part.items()
        files |= cluster.files(part_kind, part_source)
    project(directory, files, source.get("defaultMode", 0o644), group)


def image() -> dict[str, str]:
    """The last of each instruction in the Dockerfile."""
    lines = (Path(__file__).parents[2] / "deploy/Dockerfile").read_text().splitlines()
    return {line.partition(" ")[0]: line.partition(" ")[2] for line in lines}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kind", choices=["Job", "StatefulSet"])
    parser.add_argument("rendered", type=Path, help="what `helm template` has printed")
    parser.add_argument("objects", type=Path, help="a directory with secret/NAME/KEY and configMap/NAME/KEY")
    parser.add_argument("root", type=Path, help="the container's root, with the program in usr/bin")
    parser.add_argument("--chroot", action="store_true", help="the script will run in that root, so paths need no prefix")
    arguments = parser.parse_args()
    os.umask(0o022)

    cluster, built = Cluster(arguments.rendered, arguments.objects), image()
    workload = cluster.only(arguments.kind)["spec"]
    security = workload["template"]["spec"]["securityContext"]
    (container,) = workload["template"]["spec"]["containers"]
    root = arguments.root.resolve()
    for one in container["volumeMounts"]:
        mount(cluster, workload, one["name"], root / one["mountPath"].lstrip("/"))

    user, group = (int(number) for number in built["USER"].split(":"))
    user, group = security.get("runAsUser", user), security.get("runAsGroup", group)
    become = f"/usr/bin/setpriv --reuid {user} --regid {group} --groups {security['fsGroup']} --no-new-privs"
    prefix = "" if arguments.chroot else str(root)
    name, _, value = built["ENV"].partition("=")
    variables = {"PATH": "/usr/bin", "HOME": built["WORKDIR"], name: value} | cluster.variables(container)
    command = [
        *(become.split() if IS_ROOT else []),
        "/usr/bin/env",
        "-i",
        *(f"{name}={prefix if value.startswith('/') else ''}{value}" for name, value in variables.items()),
        *json.loads(built["ENTRYPOINT"]),
    ]
    sys.stdout.write(
        "# Arguments replace those of the container, as with `kubectl exec`.\n"
        f"[ $# -gt 0 ] || set -- {shlex.join(container.get('args', json.loads(built['CMD'])))}\n"
        f'cd {shlex.quote(prefix + built["WORKDIR"])} && exec {shlex.join(command)} "$@"\n'
    )


main()
