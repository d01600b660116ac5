"""An API on loopback whose requests are checked by http-message-signatures, and whose logins by PyJWT.

It trusts the key in `public.pem` for the JWT algorithm that its first argument names. The second names the service whose
rules for claims it follows. It writes its port to `port`, and each delivery to a file with the name of its key. It gives no
reply to a delivery whose key begins with `lost`.
"""

import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import parse_qsl

import jwt
from http_message_signatures import (
    HTTPMessageSignaturesException,
    HTTPMessageVerifier,
    MappingKeyResolver,
    algorithms,
)

ALGORITHM, SERVICE = sys.argv[1:]
KEY = Path("public.pem").read_bytes()
VERIFIER = HTTPMessageVerifier(
    signature_algorithm={
        "ES256": algorithms.ECDSA_P256_SHA256,
        "RS256": algorithms.RSA_V1_5_SHA256,
        "PS512": algorithms.RSA_PSS_SHA512,
    }[ALGORITHM],
    key_resolver=MappingKeyResolver(public_keys={"alder-1": KEY}, private_keys={}),
)
# The rest of a login's form, by the field that has the JWT.
FORMS = {
    "client_assertion": {
        "grant_type": "client_credentials",
        "client_id": "alder",
        "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
    },
    "assertion": {"grant_type": "urn:ietf:params:oauth:grant-type:jwt-bearer"},
}
nonces = set()


def use_once(nonce):
    assert nonce not in nonces, "a nonce was used twice"
    nonces.add(nonce)


class Api(BaseHTTPRequestHandler):
    def do_POST(self):
        url = f"http://{self.headers['Host']}{self.path}"
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            if self.path == "/token":
                self.issue_token(url, dict(parse_qsl(body.decode())))
            else:
                self.serve(url, body)
        except (
            AssertionError,
            HTTPMessageSignaturesException,
            jwt.InvalidTokenError,
        ) as error:
            self.log_message("refused: %r", error)
            signature = body.decode().rpartition(".")[2]
            self.reply(
                401,
                f'{{"error": "{type(error).__name__}", "error_description": "{signature}"}}',
            )

    do_GET = do_POST

    def issue_token(self, url, form):
        (field,) = form.keys() & FORMS.keys()
        options = {"require": ["exp", "iat", "scope" if SERVICE == "google" else "sub"]}
        audience = "https://login.salesforce.com" if SERVICE == "salesforce" else url
        claims = jwt.decode(
            form.pop(field),
            KEY,
            [ALGORITHM],
            options,
            audience=audience,
            issuer="alder",
        )
        use_once(claims["jti"])
        # At Google, a subject is a user to impersonate. At Salesforce, it is the user who logs in.
        subjects = {"google": None, "salesforce": "exports@example.com"}
        assert claims.get("sub") == subjects.get(SERVICE, "alder"), claims
        assert claims["exp"] - claims["iat"] <= (3600 if SERVICE == "google" else 180)
        assert form == FORMS[field] and "Authorization" not in self.headers, form
        self.reply(200, '{"access_token": "issued-token"}')

    def serve(self, url, body):
        assert self.headers["Authorization"] == "Bearer issued-token", (
            "the token is missing"
        )
        required = ["@method", "@target-uri", "content-digest"] + (
            ["idempotency-key"] if body else []
        )
        message = SimpleNamespace(method=self.command, url=url, headers=self.headers)
        (verified,) = VERIFIER.verify(message, require_components=required, body=body)
        use_once(verified.parameters["nonce"])
        if self.command == "GET":
            self.reply(
                200
                if Path(self.path.removeprefix("/v1/imports?key=")).exists()
                else 404
            )
            return
        key = self.headers["Idempotency-Key"]
        with open(key, "ab") as file:
            file.write(body)
        if not key.startswith("lost"):
            self.reply(201)

    def reply(self, status, body=""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body.encode())))
        self.end_headers()
        self.wfile.write(body.encode())


server = ThreadingHTTPServer(("127.0.0.1", 0), Api)
Path("port").write_text(str(server.server_port))
print("listening", file=sys.stderr, flush=True)
server.serve_forever()
