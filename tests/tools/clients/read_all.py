"""Reads every job, answer and list with the generated client, and prints each operation with its status. Arguments: URL TOKEN."""

import importlib
import json
import sys
from pathlib import Path

from waybill_client import AuthenticatedClient


def main(url: str, token: str) -> None:
    client = AuthenticatedClient(base_url=url, token=token)
    named = {"destination": ["acme"], "partner": ["acme"], "message": []}
    for kind in ("job", "answer"):
        named[kind] = [one[kind] for one in client.get_httpx_client().get(f"/v1/{kind}s").json()["items"]]
    queries: dict[str, dict[str, object]] = {"/v1/events": {"cursor": "start"}, "/v1/rows": {"key": ["2"]}}

    for path, methods in json.loads(Path("openapi.json").read_text())["paths"].items():
        if "get" not in methods:
            continue
        name = methods["get"]["operationId"]
        operation = importlib.import_module(f"waybill_client.api.{name.split('.')[0]}.{name.replace('.', '_')}")
        field = path.partition("{")[2].partition("}")[0]
        for arguments in [[one] for one in named[field]] if field else [[]]:
            status = operation.sync_detailed(*arguments, client=client, **queries.get(path, {})).status_code
            print(name, int(status))


main(*sys.argv[1:])
