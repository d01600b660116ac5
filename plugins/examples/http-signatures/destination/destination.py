"""Every request of the built-in `https` plugin gets a signature of RFC 9421, and the login a JWT of RFC 7523."""

import json

from wit_world.imports.settings import Declaration, Kind_Choice, Kind_Text
from wit_world.imports.signing import Digest, Encoding, Request, Sealed
from wit_world.imports.types import Job, Setting


class WitWorld:
    def declare(self) -> list[Declaration]:
        texts = [Declaration(name, Kind_Text(), True) for name in ("key_id", "jwt_issuer", "jwt_algorithm")]
        field = Declaration("jwt_field", Kind_Choice(["client_assertion", "assertion"]), True)
        return [*texts, field, Declaration("jwt_claims", Kind_Text(), False)]

    def check(self, job: Job) -> None:
        own_claims({setting.name: setting.value for setting in job.settings})

    def sign(self, settings: list[Setting], request: Request) -> list[tuple[str, Sealed]]:
        options = {setting.name: setting.value for setting in settings}
        if request.route == "login":
            return [(options["jwt_field"].lower(), jwt(options, request))]
        return signature_headers(options["key_id"], request)


def signature_headers(key_id: str, request: Request) -> list[tuple[str, Sealed]]:
    digest = join("sha-256=:", Sealed.body().hash(Digest.SHA256).encode(Encoding.BASE64), ":")
    covered = {"@method": request.method, "@target-uri": url(request), "content-digest": digest}
    covered |= {header.name: header.value.strip() for header in request.headers}
    names = " ".join(f'"{name}"' for name in covered)
    parameters = f'({names});created={request.unix_seconds};nonce="{request.nonce}";keyid={json.dumps(key_id)}'
    lines = [join(f'"{name}": ', value, "\n") for name, value in covered.items()]
    signature = join(*lines, f'"@signature-params": {parameters}').sign("main", [])
    return [
        ("Content-Digest", digest),
        ("Signature-Input", join("sig=", parameters)),
        ("Signature", join("sig=:", signature.encode(Encoding.BASE64), ":")),
    ]


def jwt(options: dict[str, str], request: Request) -> Sealed:
    issuer, now = options["jwt_issuer"], request.unix_seconds
    header = {"typ": "JWT", "alg": options["jwt_algorithm"], "kid": options["key_id"]}
    claims = {"iss": issuer, "sub": issuer, "aud": url(request), "iat": now, "exp": now + 180, "jti": request.nonce}
    claims = {name: value for name, value in (claims | own_claims(options)).items() if value is not None}
    first, second = (Sealed.text(json.dumps(part)).encode(Encoding.BASE64_URL) for part in (header, claims))
    content = join(first, ".", second)
    return join(content, ".", content.sign("main", []).encode(Encoding.BASE64_URL))


def own_claims(options: dict[str, str]) -> dict[str, object]:
    """The claims that replace the usual ones or add to them. A claim that is null is left out."""
    try:
        return {**json.loads(options.get("jwt_claims", "{}"))}
    except (TypeError, ValueError):
        raise ValueError('the setting "jwt_claims" must be a JSON object') from None


def url(request: Request) -> str:
    query = "" if request.query is None else f"?{request.query}"
    return f"{request.scheme}://{request.host}{request.path}{query}"


def join(*parts: str | Sealed) -> Sealed:
    return Sealed.join([Sealed.text(part) if isinstance(part, str) else part for part in parts])
