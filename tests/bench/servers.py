"""The servers of a benchmark. All listen on loopback, keep their files in one directory, and end with it."""

import getpass
import os
import queue
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# No single step takes longer, in seconds.
PATIENCE = 1800


def run(*command: object, feed: str = "") -> str:
    words = [str(word) for word in command]
    done = subprocess.run(words, input=feed, capture_output=True, text=True, timeout=PATIENCE, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(words)[:200]} failed: {done.stdout[-1000:]}{done.stderr[-2000:]}")
    return done.stdout.strip()


def timed(*command: object, feed: str = "") -> float:
    os.sync()
    began = time.perf_counter()
    run(*command, feed=feed)
    return time.perf_counter() - began


def until(what: str, holds: Callable[[], object], every: float = 0.05) -> None:
    deadline = time.monotonic() + 300
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited five minutes for {what}")
        time.sleep(every)


GIVEN_PORTS: set[int] = set()


def free_port() -> int:
    """The system may offer a port again until its server has started, so none is returned twice."""
    while True:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = int(listener.getsockname()[1])
        if port not in GIVEN_PORTS:
            GIVEN_PORTS.add(port)
            return port


class Process:
    def __init__(self, child: "subprocess.Popen[bytes]", log: Path) -> None:
        self.child, self.log = child, log

    def wait_for(self, text: str) -> None:
        until(text, lambda: text in self.log.read_text() or self.child.poll() is not None)
        if self.child.poll() is not None:
            raise RuntimeError(f"{self.log.stem} ended: {self.log.read_text()[-2000:]}")

    def peak_mib(self) -> float:
        return int(Path(f"/proc/{self.child.pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024

    def cpu_seconds(self) -> float:
        """With that of its children, living and ended."""

        def ticks(pid: str) -> int:
            with suppress(FileNotFoundError, ProcessLookupError):
                own = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]
                children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
                return sum(map(int, own)) + sum(map(ticks, children))
            return 0

        return ticks(str(self.child.pid)) / os.sysconf("SC_CLK_TCK")


@contextmanager
def started(name: str, ready: str, *command: object, user: str | None = None) -> Iterator[Process]:
    log = Path(f"{name}.log")
    # A shell's background job ignores SIGINT, and a server that inherited that would never stop.
    bound = ["setpriv", "--pdeathsig", "KILL", "env", "--default-signal=INT", *map(str, command)]
    with log.open("w") as file, subprocess.Popen(bound, stdout=file, stderr=file, user=user, process_group=0) as child:
        try:
            process = Process(child, log)
            process.wait_for(ready)
            yield process
        finally:
            child.send_signal(signal.SIGCONT)
            child.send_signal(signal.SIGINT)
            child.wait()


@contextmanager
def listening(name: str, port: int, *command: object) -> Iterator[Process]:
    """For a server that does not say when it is ready."""

    def accepts() -> bool:
        process.wait_for("")
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    with started(name, "", *command) as process:
        try:
            until(name, accepts)
            yield process
        finally:
            process.child.terminate()


@contextmanager
def postgres(port: int) -> Iterator[Process]:
    """As `initdb` configures it, so with full sync; only more connections are allowed."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent
    user = "postgres" if os.geteuid() == 0 else None
    Path("postgres").mkdir()
    if user:
        shutil.chown("postgres", user)
    initdb = [f"{programs}/initdb", "-NA", "trust", "-E", "UTF8", "--locale=C.UTF-8", "-U", "postgres", "postgres"]
    subprocess.run(initdb, user=user, check=True, stdout=subprocess.DEVNULL)
    options = ["-D", "postgres", "-p", port, "-h", "127.0.0.1", "-k", "", "-N", 250]
    with started("postgres", "ready to accept", programs / "postgres", *options, user=user) as process:
        yield process


@contextmanager
def mariadb(port: int) -> Iterator[Process]:
    """With a cache that holds the benchmark's table, and without TLS."""
    places = ["--no-defaults", f"--datadir={Path.cwd()}/mariadb", f"--tmpdir={Path.cwd()}"]
    run("mariadb-install-db", *places, "--auth-root-authentication-method=normal", "--skip-test-db")
    listen = ["--bind-address=127.0.0.1", f"--port={port}", f"--socket={Path.cwd()}/mariadb.socket"]
    options = [f"--user={getpass.getuser()}", "--innodb-buffer-pool-size=512M"]
    with started("mariadb", "ready for connections", "/usr/sbin/mariadbd", *places, *listen, *options) as process:
        try:
            yield process
        finally:
            # It ignores the interrupt that ends the other servers.
            process.child.terminate()


@contextmanager
def openssh(port: int) -> Iterator[Process]:
    for key in ("host_key", "key"):
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    Path("known_hosts").write_text("bench " + Path("host_key.pub").read_text())
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(exist_ok=True)
    here = Path.cwd()
    Path("sshd_config").write_text(
        f"ListenAddress 127.0.0.1:{port}\nHostKey {here}/host_key\nAuthorizedKeysFile {here}/key.pub\nPidFile none\n"
        "AuthenticationMethods publickey\nStrictModes no\nMaxStartups 200\nSubsystem sftp internal-sftp\n"
    )
    with started("sshd", "listening", "/usr/sbin/sshd", "-Def", here / "sshd_config") as process:
        yield process


def sftp(port: int) -> list[object]:
    """OpenSSH's client, with the cipher that Waybill chooses. It reads its commands."""
    trust = ["-oUserKnownHostsFile=known_hosts", "-oHostKeyAlias=bench", "-oKexAlgorithms=curve25519-sha256"]
    account = f"{getpass.getuser()}@127.0.0.1:{Path.cwd()}/inbox"
    return ["sftp", "-qb-", "-Fnone", "-ikey", "-caes256-gcm@openssh.com", *trust, "-P", port, account]


@contextmanager
def distant(port: int, round_trip: float) -> Iterator[int]:
    """Another port for the same server, with everything delayed."""

    def spawn(work: Callable[..., None], *arguments: object) -> None:
        threading.Thread(target=work, args=arguments, daemon=True).start()

    def read(source: socket.socket, under_way: "queue.Queue[tuple[float, bytes]]") -> None:
        with suppress(OSError):
            while chunk := source.recv(1 << 18):
                under_way.put((time.monotonic() + round_trip / 2, chunk))
        under_way.put((0, b""))

    def write(target: socket.socket, under_way: "queue.Queue[tuple[float, bytes]]") -> None:
        with suppress(OSError):
            for due, chunk in iter(under_way.get, (0, b"")):
                if (early := due - time.monotonic()) > 0:
                    time.sleep(early)
                target.sendall(chunk)
            target.shutdown(socket.SHUT_WR)

    def accept(listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                ends = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
                for source, target in (ends, ends[::-1]):
                    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    under_way: queue.Queue[tuple[float, bytes]] = queue.Queue()
                    spawn(read, source, under_way)
                    spawn(write, target, under_way)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        spawn(accept, listener)
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)
