"""Starts an FTPS server of one of four makers on loopback, with a configuration as a partner would write it.

Arguments: the port, the product, and any of `implicit`, `tls13` (nothing older) and `refusing` (existing files stay).
pyftpdlib also takes `no-COMMAND`, which it then refuses, `closed-EPSV`, with which EPSV names a closed port,
and `disconnecting`, with which it closes the control connection when a client cuts a download short.
Pure-FTPd takes `short`, with which it lists only five files.
It serves the folder `files` to the user `ftp`, with the password in `password` and the certificate and key in `server.pem`.
"""

import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

USER = "ftp"
UNPACKED = Path(__file__).resolve().parents[2] / "target/servers/ftp/usr"
port, product, *options = sys.argv[1:]
files, identity = Path("files").resolve(), Path("server.pem").resolve()
password = Path("password").read_text().strip()


def written(name: str, text: str) -> Path:
    path = own / name
    path.write_text(text)
    path.chmod(0o600)
    return path


def vsftpd() -> list[str | Path]:
    """Without an account of this machine it serves only its anonymous user, here with a list of passwords."""
    yes = "listen run_as_launching_user anonymous_enable secure_email_list_enable write_enable anon_upload_enable"
    yes += " anon_mkdir_write_enable anon_other_write_enable ssl_enable allow_anon_ssl force_anon_logins_ssl"
    yes += " force_anon_data_ssl require_ssl_reuse" + " implicit_ssl" * ("implicit" in options)
    no = "seccomp_sandbox isolate isolate_network anon_world_readable_only"
    lines = [f"{key}=YES" for key in yes.split()] + [f"{key}=NO" for key in no.split()]
    lines += ["listen_address=127.0.0.1", f"listen_port={port}", f"anon_root={files}", "anon_umask=022"]
    lines += [f"email_password_file={written('passwords', password + chr(10))}", f"rsa_cert_file={identity}"]
    return [UNPACKED / "sbin/vsftpd", written("vsftpd.conf", "\n".join([*lines, "ssl_ciphers=HIGH\n"]))]


def proftpd() -> list[str | Path]:
    hashed = subprocess.check_output(["/usr/bin/openssl", "passwd", "-5", "-stdin"], input=password, text=True).strip()
    accounts = written("accounts", f"{USER}:{hashed}:{os.geteuid()}:{os.getegid()}::{files}:/bin/sh\n")
    configuration = f"""
        ModulePath /usr/lib/proftpd
        LoadModule mod_tls.c
        UseIPv6 off
        DefaultAddress 127.0.0.1
        SocketBindTight on
        Port {port}
        RootLogin on
        RequireValidShell off
        UseFtpUsers off
        AuthOrder mod_auth_file.c
        AuthUserFile {accounts}
        AuthGroupFile {written("groups", f"partner:x:{os.getegid()}:")}
        WtmpLog off
        UseReverseDNS off
        AllowOverwrite {"off" if "refusing" in options else "on"}
        TransferLog none
        PidFile {own}/pid
        ScoreboardFile {own}/scoreboard
        DelayEngine off
        ControlsEngine off
        TLSEngine on
        TLSRequired on
        TLSProtocol {"TLSv1.3" if "tls13" in options else "TLSv1.2 TLSv1.3"}
        TLSECCertificateFile {identity}
        TLSECCertificateKeyFile {identity}
        {"TLSOptions UseImplicitSSL" if "implicit" in options else ""}
    """
    return ["/usr/sbin/proftpd", "--nodaemon", "--quiet", "--config", written("proftpd.conf", configuration + "\n")]


def pure_ftpd() -> list[str | Path]:
    """It must start as root, and never lets root log in."""
    files.chmod(0o777)
    add = [UNPACKED / "bin/pure-pw", "useradd", USER, "-f", own / "accounts", "-u", "65534", "-g", "65534"]
    # The cost of its password hash is divided by this number of concurrent logins.
    add += ["-d", files, "-C", "4096", "-m", "-F", own / "accounts.pdb"]
    subprocess.run(add, input=f"{password}\n{password}\n", text=True, check=True, stdout=subprocess.DEVNULL)
    login = ["--login", f"puredb:{own}/accounts.pdb", "--noanonymous", "--dontresolve", "--tls", "3"]
    place = ["--bind", f"127.0.0.1,{port}", "--pidfile", own / "pid", "--certfile", identity, "-f", "none"]
    place += ["--limitrecursion", "5:5"] * ("short" in options)
    return [UNPACKED / "sbin/pure-ftpd", *login, *place, "--maxdiskusagepct", "100"]


def pyftpdlib() -> None:
    from pyftpdlib.authorizers import DummyAuthorizer
    from pyftpdlib.handlers import TLS_FTPHandler
    from pyftpdlib.servers import FTPServer

    # It does not listen, and keeps others from getting its port.
    closed = socket.socket()
    closed.bind(("127.0.0.1", 0))

    class Handler(TLS_FTPHandler):
        authorizer = DummyAuthorizer()
        certfile = str(identity)
        tls_control_required = tls_data_required = True
        auth_failed_timeout = 0.1

        def pre_process_command(self, line: str, cmd: str, arg: str) -> None:
            if f"no-{cmd}" in options:
                self.respond("522 Use another protocol." if cmd == "EPSV" else "502 Not implemented.")
            elif cmd == "EPSV" and "closed-EPSV" in options:
                self.respond(f"229 Entering extended passive mode (|||{closed.getsockname()[1]}|).")
            else:
                super().pre_process_command(line, cmd, arg)

        def on_incomplete_file_sent(self, _: str) -> None:
            if "disconnecting" in options:
                self.close()

    if "no-MLST" in options:
        del Handler.proto_cmds["MLST"], Handler.proto_cmds["MLSD"]
    Handler.authorizer.add_user(USER, password, str(files), perm="elrdfmw")
    FTPServer(("127.0.0.1", int(port)), Handler).serve_forever()


if product == "pyftpdlib":
    pyftpdlib()
else:
    own = Path(tempfile.mkdtemp(prefix=product, dir=".")).resolve()
    command = {"vsftpd": vsftpd, "proftpd": proftpd, "pure-ftpd": pure_ftpd}[product]()
    os.execv(command[0], command)
