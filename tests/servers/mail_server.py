"""Receives mail on loopback with aiosmtpd, reads it with Python's own parser, and prints a JSON line for each.

It asks for STARTTLS with the key and certificate in mail.pem, and for the login waybill with the password "open sesame".
It has no mailbox whose name begins with "gone", and refuses "grey" the first time.
While the file oauth-only exists, it offers no login with a password.
"""

import email
import email.policy
import json
import ssl
import sys
import threading
from pathlib import Path

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult


def tell(**line):
    sys.stdout.write(json.dumps(line, ensure_ascii=False) + "\n")
    sys.stdout.flush()


class Handler:
    knows_grey = False

    async def handle_EHLO(self, _server, session, _envelope, name, replies):
        session.host_name = name
        if Path("oauth-only").exists():
            return ["250-AUTH XOAUTH2" if reply.startswith("250-AUTH") else reply for reply in replies]
        return replies

    async def handle_RCPT(self, _server, _session, envelope, address, _options):
        if address.startswith("gone"):
            return "550 No such mailbox"
        if address.startswith("grey") and not self.knows_grey:
            self.knows_grey = True
            return "451 Try again later"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        form = {"greeting": session.host_name, "mime": mail["mime-version"], "type": mail.get_content_type()}
        tell(to=envelope.rcpt_tos, subject=mail["subject"], text=mail.get_content(), **form)
        return "250 OK"


def authenticate(_server, _session, _envelope, _mechanism, given):
    return AuthResult(success=(given.login, given.password) == (b"waybill", b"open sesame"), handled=False)


tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
tls.load_cert_chain("mail.pem")
Controller(
    Handler(),
    hostname="127.0.0.1",
    port=int(sys.argv[1]),
    ready_timeout=60,
    tls_context=tls,
    require_starttls=True,
    authenticator=authenticate,
    auth_required=True,
).start()
tell(ready=True)
threading.Event().wait()
