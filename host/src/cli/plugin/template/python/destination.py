"""Names the file and delivers it, followed by the empty done-file that the contract declares."""

from wit_world.imports.evidence import Listing
from wit_world.imports.remote import Found_Present, Reader, Writer
from wit_world.imports.types import FileFacts, Job


class WitWorld:
    def final_name(self, job: Job) -> str:
        """Every attempt must get the same name, so use only values that never change."""
        time = next(entry.value for entry in job.extra if entry.name == "local-time")
        return f"inbox/contacts-{time[:10].replace('-', '')}-{job.delivery_key}.@EXTENSION@"

    def deliver(
        self, job: Job, file: FileFacts, before: Listing, auxiliary: list[str], look: Reader, send: Writer
    ) -> None:
        send.send()
        # A file can already exist here only if the partner has agreed to overwrites.
        if isinstance(before.found, Found_Present):
            send.publish_over()
        else:
            send.publish()
        for name in auxiliary:
            send.put(name, b"")
