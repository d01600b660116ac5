"""An AsyncSSH server on loopback that a careless client harms. The account's name chooses how.

It prints `tried ACCOUNT METHOD` for each wrong password, and `read NAME` for each file that is opened for reading.
"""

import asyncio
import os
import sys

import asyncssh

PASSWORD = "open sesame"
# The question of each account's keyboard-interactive login, and whether the answer is echoed.
QUESTIONS = {"echo": ("Password:", True), "token": ("One-time code:", False)}


class Login(asyncssh.SSHServer):
    """Every account but `echo` lists both methods for a password."""

    def begin_auth(self, username):
        self.user, self.failed = username, False
        return True

    def judge(self, method, is_right):
        if not is_right:
            self.failed = True
            print("tried", self.user, method, flush=True)
        return is_right

    def password_auth_supported(self):
        return self.user != "echo"

    def validate_password(self, username, password):
        return self.judge("password", password == PASSWORD and username != "dialog-only")

    def kbdint_auth_supported(self):
        return not (self.user == "dialog-only" and self.failed)

    def get_kbdint_challenge(self, username, lang, submethods):
        return "", "", "", [QUESTIONS.get(username, ("Password:", False))]

    def validate_kbdint_response(self, username, responses):
        is_right = self.judge("keyboard-interactive", responses == [PASSWORD] and username not in ("password-only", "token"))
        return is_right or (username == "asks-again" and self.get_kbdint_challenge(username, "", ""))


class OneDownload(asyncssh.SFTPServer):
    """Moves a file away when a handle that read it is closed: every file for `once-all`, those in inbox/ for `once-inbox`."""

    def __init__(self, channel):
        super().__init__(channel, chroot=b"theirs")
        self.folder = {"once-all": b"/", "once-inbox": b"/inbox/"}.get(channel.get_extra_info("username"))
        self.reading = {}

    def open(self, path, pflags, attrs):
        file = super().open(path, pflags, attrs)
        if not pflags & asyncssh.FXF_WRITE:
            print("read", path.decode(), flush=True)
            self.reading[file] = path
        return file

    def close(self, file_obj):
        super().close(file_obj)
        path = self.reading.pop(file_obj, None)
        if path and self.folder and path.startswith(self.folder):
            os.replace(self.map_path(path), b"downloaded/" + os.path.basename(path))


async def serve(port, host_key):
    acceptor = await asyncssh.listen("127.0.0.1", port, server_factory=Login, server_host_keys=[host_key], sftp_factory=OneDownload)
    print("ready", flush=True)
    await acceptor.wait_closed()


asyncio.run(serve(int(sys.argv[1]), sys.argv[2]))
