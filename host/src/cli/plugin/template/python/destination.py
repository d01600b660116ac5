"""Names the file and delivers it, followed by the empty done-file that the contract declares."""

from wit_world.imports.evidence import Listing, Observation, Receipt
from wit_world.imports.remote import Found_Present


class WitWorld:
    def declare(self):
        return []

    def check(self, job):
        """Called when the bundle is loaded. Raise `Err` to refuse the settings."""

    def final_name(self, job):
        """Every attempt must get the same name, so it is made of what never changes."""
        time = next(entry.value for entry in job.extra if entry.name == "local-time")
        return f"inbox/contacts-{time[:10].replace('-', '')}-{job.delivery_key}.@EXTENSION@"

    def baseline(self, job, name, look):
        return Listing(name, look.stat(name), None, [])

    def deliver(self, job, file, before, auxiliary, look, send):
        send.send()
        # The host gets here with a file present only if the partner agreed to have it overwritten.
        if isinstance(before.found, Found_Present):
            send.publish_over()
        else:
            send.publish()
        for name in auxiliary:
            send.put(name, b"")
        return Receipt(self.baseline(job, file.name, look), None, auxiliary, [])

    def observe(self, job, file, before, auxiliary, look):
        return Observation(self.baseline(job, file.name, look), None, None, [])
