"""An SFTP server on loopback that refuses the right password while the account has another session."""

import asyncio
import sys

import asyncssh

sessions = set()


class Partner(asyncssh.SSHServer):
    def password_auth_supported(self):
        return True

    def validate_password(self, username, password):
        if sessions or password != "right":
            print("refused", flush=True)
            return False
        sessions.add(self)
        return True

    def connection_lost(self, exc):
        sessions.discard(self)


async def serve(port, host_key, files):
    acceptor = await asyncssh.listen(
        "127.0.0.1",
        int(port),
        server_factory=Partner,
        server_host_keys=[host_key],
        sftp_factory=lambda channel: asyncssh.SFTPServer(channel, chroot=files.encode()),
    )
    print("ready", flush=True)
    await acceptor.wait_closed()


asyncio.run(serve(*sys.argv[1:]))
