"""Names the file and delivers it, followed by the empty done-file that the contract declares."""

from wit_world.imports.evidence import Listing, Observation, Receipt
from wit_world.imports.remote import Found_Present, Reader, Writer
from wit_world.imports.settings import Declaration
from wit_world.imports.types import FileFacts, Job


class WitWorld:
    def declare(self) -> list[Declaration]:
        return []

    def check(self, job: Job) -> None:
        """Called when the bundle is loaded. Raise `Err` to refuse the settings."""

    def final_name(self, job: Job) -> str:
        """Every attempt must get the same name, so it is made of what never changes."""
        time = next(entry.value for entry in job.extra if entry.name == "local-time")
        return f"inbox/contacts-{time[:10].replace('-', '')}-{job.delivery_key}.@EXTENSION@"

    def baseline(self, job: Job, name: str, look: Reader) -> Listing:
        return Listing(name, look.stat(name), None, [])

    def deliver(
        self, job: Job, file: FileFacts, before: Listing, auxiliary: list[str], look: Reader, send: Writer
    ) -> Receipt:
        send.send()
        # The host gets here with a file present only if the partner agreed to have it overwritten.
        if isinstance(before.found, Found_Present):
            send.publish_over()
        else:
            send.publish()
        for name in auxiliary:
            send.put(name, b"")
        return Receipt(self.baseline(job, file.name, look), None, auxiliary, [])

    def observe(
        self, job: Job, file: FileFacts, before: Listing | None, auxiliary: list[str], look: Reader
    ) -> Observation:
        return Observation(self.baseline(job, file.name, look), None, None, [])
