"""The transports other than SFTP, each beside the tool that one would take for it."""

import base64
import getpass
import hmac
import json
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

from figures import Figures, Plan, Row
from large_files import FILLER
from rig import INBOX, WAYBILL, Rig, emptied_inbox
from servers import ROOT, free_port, listening, run, timed
from small_files import create_small_table

SERVERS = ROOT / "target/servers"
# The password, token or key of every server here.
SECRET = base64.b64encode(os.urandom(24), b"AB").decode()


@dataclass
class Place:
    """A running server."""

    options: list[object]
    """Those of `partner add` that name it."""
    tool: str
    send: Callable[[Path], list[object]]
    """The tool's command that sends all files of a folder."""
    emptied: Callable[[int], int] = emptied_inbox


def write_secrets() -> None:
    subject = ["-subj", "/CN=bench", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "server.key"]
    run("openssl", "req", "-x509", *key, *subject, "-out", "certificate.pem")
    identity = Path("server.key").read_text() + Path("certificate.pem").read_text()
    for name, text in {"server.pem": identity, "password": SECRET, "user": "bench"}.items():
        Path(name).touch(mode=0o600)
        Path(name).write_text(text)


def curl(url: str, *options: str) -> Callable[[Path], list[object]]:
    command = ["curl", "-fsS", "--noproxy", "*", "--cacert", "certificate.pem", *options]
    return lambda folder: [*command, "-T", "{" + ",".join(map(str, folder.iterdir())) + "}", url]


def store(options: list[object], remote: str) -> Place:
    rclone: list[object] = ["env", "-u", "AWS_CA_BUNDLE", "rclone", "--config="]
    run(*rclone, "mkdir", remote)

    def emptied(files: int) -> int:
        found = json.loads(run(*rclone, "size", "--json", remote))
        if found["count"] != files:
            raise RuntimeError(f"{found['count']} files arrived, and not {files}")
        run(*rclone, "delete", remote)
        return int(found["bytes"])

    return Place(options, "`rclone copy`", lambda folder: [*rclone, "copy", "--transfers=8", folder, remote], emptied)


@contextmanager
def proftpd() -> Iterator[Place]:
    port = free_port()
    Path("files").symlink_to(INBOX)
    with listening("proftpd", port, sys.executable, ROOT / "tests/servers/ftps_partner.py", port, "proftpd"):
        login = ["--password-file", "password", "--ca-file", "certificate.pem", "--sole-writer", "bench"]
        # With TLS 1.3, curl does not resume its session as this server demands.
        send = curl(f"ftp://127.0.0.1:{port}/", "--ssl-reqd", "--tls-max", "1.2", "-u", f"ftp:{SECRET}")
        yield Place([f"ftps://ftp@127.0.0.1:{port}", *login], "curl, one session", send)


@contextmanager
def nginx() -> Iterator[Place]:
    port, here = free_port(), Path.cwd()
    folders = "".join(f"{kind}_temp_path nginx;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    Path("nginx.conf").write_text(f"""
        daemon off; pid nginx.pid; user {getpass.getuser()}; events {{}}
        http {{
            access_log off; client_max_body_size 0; {folders}
            server {{
                listen 127.0.0.1:{port} ssl; ssl_certificate server.pem; ssl_certificate_key server.pem;
                root {INBOX}; dav_methods PUT;
            }}
        }}""")
    with listening("nginx", port, SERVERS / "nginx/usr/sbin/nginx", "-p", here, "-c", "nginx.conf", "-e", "stderr"):
        api = ["--method", "PUT", "--delivered", 201, "--token-file", "password", "--ca-file", "certificate.pem"]
        send = curl(f"https://127.0.0.1:{port}/", "--parallel", "--parallel-max", "8")
        yield Place([f"https://127.0.0.1:{port}/{{key}}", *api], "curl", send)


@contextmanager
def minio() -> Iterator[Place]:
    port = free_port()
    settings = ["MINIO_ROOT_USER=bench", f"MINIO_ROOT_PASSWORD={SECRET}", "MINIO_UPDATE=off", "MINIO_BROWSER=off"]
    server = [SERVERS / "minio/minio", "server", "--address", f"127.0.0.1:{port}", "--certs-dir", "none", "minio"]
    with listening("minio", port, "env", *settings, *server):
        url = f"http://127.0.0.1:{port}"
        keys = ["--region", "us-east-1", "--access-key-file", "user", "--secret-key-file", "password"]
        remote = f":s3,provider=Minio,endpoint='{url}',access_key_id=bench,secret_access_key={SECRET}:inbox"
        yield store(["s3://inbox", "--store", url, *keys], remote)


@contextmanager
def azurite() -> Iterator[Place]:
    port = free_port()
    server = [SERVERS / "node/node", SERVERS / "node/node_modules/azurite/dist/src/blob/main.js"]
    switches = ["--blobHost", "127.0.0.1", "--blobPort", port, "--disableTelemetry", "--silent", "-l", "azurite"]
    Path("azurite").mkdir()
    with listening("azurite", port, "env", f"AZURITE_ACCOUNTS=bench:{SECRET}", *server, *switches):
        url = f"http://127.0.0.1:{port}/bench"
        # rclone reaches an emulator on another port only by a SAS token.
        token = {"sp": "rwdlc", "ss": "b", "srt": "sco", "se": "2099-01-01T00:00:00Z", "sv": "2020-12-06"}
        signed = "bench\n{sp}\n{ss}\n{srt}\n\n{se}\n\n\n{sv}\n\n".format(**token)
        token["sig"] = base64.b64encode(hmac.digest(base64.b64decode(SECRET), signed.encode(), "sha256")).decode()
        account = ["--store", url, "--account", "bench", "--account-key-file", "password"]
        yield store(["az://inbox", *account], f":azureblob,sas_url='{url}?{urlencode(token)}':inbox")


def measure(rig: Rig, plan: Plan, title: str, place: Place) -> Figures:
    many, one = Path("many"), Path("one")
    files, mib = len(list(many.iterdir())), (one / "file").stat().st_size >> 20
    kind = title.split(maxsplit=1)[0].lower()
    for name, query in {f"{kind}-small": "SELECT * FROM small", f"{kind}-large": FILLER}.items():
        rows = ["--from", rig.url(), "--all-rows", "--sql", query]
        run(WAYBILL, "partner", "add", name, "--to", *place.options, *rows, "--no-input")

    def small(seconds: float) -> float:
        place.emptied(files)
        return files / seconds

    def large() -> float:
        rig.deliver(host, f"{kind}-large", 1, mib=mib)
        return rig.between("DeliveryAuthorized", "Finished")

    def speed(seconds: float) -> float:
        return place.emptied(1) / 2**20 / seconds

    def turn() -> dict[str, float]:
        return {
            "small": small(rig.deliver(host, f"{kind}-small", files)),
            "small peer": small(timed(*place.send(many))),
            "large": speed(large()),
            "large peer": speed(timed(*place.send(one))),
        }

    with rig.host() as host:
        got = plan.turns(turn)
    yield Row(f"{title}: {files} files of 10 KiB", place.tool, "files/s", got["small"], got["small peer"])
    yield Row(f"{title}: one file of {mib} MiB", place.tool, "MiB/s", got["large"], got["large peer"])


def others(rig: Rig, plan: Plan) -> Figures:
    files, mib = plan.size((200, 128), (40, 32))
    content = create_small_table(rig)
    write_secrets()
    for folder in ("many", "one"):
        Path(folder).mkdir()
    for number in range(files):
        Path(f"many/{number}").write_text(content)
    Path("one/file").write_bytes(os.urandom(1 << 20) * mib)
    servers = {"FTPS (ProFTPD)": proftpd, "HTTPS (nginx)": nginx, "S3 (MinIO)": minio, "Azure (Azurite)": azurite}
    for title, server in servers.items():
        with server() as place:
            yield from measure(rig, plan, title, place)
