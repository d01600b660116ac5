"""Hands out a role's credentials on loopback: as an instance and a container do, or with a certificate as STS does."""

import json
import ssl
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

port, access_file, secret_file, *identity = sys.argv[1:]
ROLE = {
    "AccessKeyId": Path(access_file).read_text().strip(),
    "SecretAccessKey": Path(secret_file).read_text().strip(),
    "Token": "of-the-role",
    "SessionToken": "of-the-role",
    "Expiration": "2099-01-01T00:00:00Z",
}


class Provider(BaseHTTPRequestHandler):
    def do_GET(self):
        answer = json.dumps(ROLE) if self.path.endswith("/role") else "role"
        if "WebIdentityToken=" in self.path:
            fields = "".join(f"<{name}>{value}</{name}>" for name, value in ROLE.items())
            result = "AssumeRoleWithWebIdentityResult"
            answer = f"<Response><{result}><Credentials>{fields}</Credentials></{result}></Response>"
        self.send_response(200)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer.encode())

    do_PUT = do_POST = do_GET


server = HTTPServer(("127.0.0.1", int(port)), Provider)
if identity:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*identity)
    server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
