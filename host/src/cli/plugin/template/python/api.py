"""Creates an upload at the partner's API, sends the file, and commits it. The routes are in partner.toml."""

import json

from componentize_py_types import Err
from wit_world.imports.evidence import Listing
from wit_world.imports.remote import ApiReply, ApiRequest, BodyPiece_File, BodyPiece_Literal, Reader, Writer
from wit_world.imports.types import Failure_Other, FileFacts, Job, Setting


class WitWorld:
    def final_name(self, job: Job) -> str:
        """Every attempt must get the same name, so use only values that never change."""
        return f"contacts-{job.delivery_key}.csv"

    def deliver(
        self, job: Job, file: FileFacts, before: Listing, auxiliary: list[str], look: Reader, send: Writer
    ) -> None:
        announced = json.dumps({"feed": "contacts", "bytes": file.bytes}, separators=(",", ":")).encode()
        created = accepted(send.stage("create", ApiRequest([], "application/json", [BodyPiece_Literal(announced)])))
        location = next((header.value for header in created.headers if header.name == "location"), None)
        if not location:
            raise Err(Failure_Other("the reply names no upload"))

        upload = [Setting("id", location.split("/")[-1])]
        accepted(send.stage("upload", ApiRequest(upload, "text/csv", [BodyPiece_File()])))
        # Only this request makes the partner act. The host decides what its reply proves.
        accepted(send.commit(ApiRequest(upload, None, [])))


def accepted(reply: ApiReply) -> ApiReply:
    if not reply.accepted:
        raise Err(Failure_Other(f"the API answered {reply.status}"))
    return reply
