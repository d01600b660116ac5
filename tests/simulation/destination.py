"""One destination, as the people of its tenant see it through the API."""

from pathlib import Path
from random import Random
from typing import Any

from installation import Installation


class Broken(Exception):
    """A promise does not hold. The text begins with its name."""


class Destination:
    def __init__(self, waybill: Installation, tenant: str, destination: str, folder: Path, seed: int) -> None:
        self.waybill, self.tenant, self.destination, self.folder = waybill, tenant, destination, folder
        self.random = Random(f"{seed} {folder.name}")
        self.has_faults = False

    def log(self, text: str) -> None:
        print(f"  {self.folder.name}: {text}")

    def get(self, path: str) -> Any:
        return self.waybill.request(self.tenant, "GET", self.route(path))

    def post(self, path: str, person: str | None = None, **body: object) -> Any:
        route = self.route(path)
        route += f"?tenant={self.tenant}" * ("?" not in route)
        return self.waybill.request(person or self.tenant, "POST", route, body)

    def route(self, path: str) -> str:
        return path if path.startswith("/") else f"/v1/destinations/{self.destination}/{path}"

    def items(self) -> list[Any]:
        """What `status` lists about this destination for its tenant. It is green if there is nothing."""
        listed = self.get("/v1/attention")
        own = [one for one in listed["problems"] + listed["concerns"] if one["destination"] == self.destination]
        return [one for one in listed["findings"] if self.destination in one.get("destinations", [])] + own
