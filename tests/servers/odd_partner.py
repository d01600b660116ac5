"""An AsyncSSH server on loopback whose accounts each have one habit of real servers. The account's name chooses it."""

import asyncio
import os
import sys
import tempfile
import time

import asyncssh

PASSWORD = "open sesame"


class Login(asyncssh.SSHServer):
    def connection_made(self, conn):
        self.connection = conn
        self.rounds = 0

    def begin_auth(self, username):
        self.user = username
        self.connection.send_auth_banner("Call the help desk")
        return True

    def password_auth_supported(self):
        return self.user not in ("interactive", "code") and not self.user.startswith("rounds")

    def validate_password(self, username, password):
        if username == "expired":
            raise asyncssh.PasswordChangeRequired("Change it")
        if username == "dropped":
            self.connection.abort()
        return password == PASSWORD

    def kbdint_auth_supported(self):
        return not self.password_auth_supported()

    def get_kbdint_challenge(self, username, lang, submethods):
        return "", "", "", [("Password:", False)]

    def validate_kbdint_response(self, username, responses):
        if username.startswith("rounds"):
            # "rounds4" is let in after its fourth answer. Only the first round has a question.
            self.rounds += 1
            return username == f"rounds{self.rounds}" or ("", "", "", [])
        return ("", "", "", [("One-time code:", False)]) if username == "code" else responses == [PASSWORD]


class Gateway(asyncssh.SFTPServer):
    """As in front of a bucket: a file appears at its close, over whatever had its name."""

    def open(self, path, pflags, attrs):
        if not pflags & asyncssh.FXF_WRITE:
            return super().open(path, pflags, attrs)
        file = tempfile.NamedTemporaryFile(dir=".", delete=False)  # noqa: SIM115
        file.target = self.map_path(path)
        return file

    def close(self, file_obj):
        file_obj.close()
        if hasattr(file_obj, "target"):
            os.replace(file_obj.name, file_obj.target)

    def rename(self, oldpath, newpath):
        raise asyncssh.SFTPOpUnsupported("Not supported")

    link = posix_rename = rename


class Scanner(asyncssh.SFTPServer):
    """Holds a file for two seconds after its last write."""

    def rename(self, oldpath, newpath):
        if time.time() - self.stat(oldpath).st_mtime < 2:
            raise asyncssh.SFTPFailure("The file is in use")
        return super().rename(oldpath, newpath)

    link = Gateway.rename


class Vague(asyncssh.SFTPServer):
    """Has only status 4: for a missing file, for reading and for fsync."""

    def stat(self, path):
        if not os.path.exists(self.map_path(path)):
            raise asyncssh.SFTPFailure("Failure")
        return super().stat(path)

    def fsync(self, *_):
        raise asyncssh.SFTPFailure("Failure")

    read = fsync


def files(channel):
    habits = {"gateway": Gateway, "scanner": Scanner, "vague": Vague}
    return habits.get(channel.get_extra_info("username"), asyncssh.SFTPServer)(channel, chroot=b"files")


async def serve(port, host_key):
    acceptor = await asyncssh.listen("127.0.0.1", port, server_factory=Login, server_host_keys=[host_key], sftp_factory=files)
    await acceptor.wait_closed()


asyncio.run(serve(int(sys.argv[1]), sys.argv[2]))
