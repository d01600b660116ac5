"""The life of one installation whose deliveries are interrupted, and its way back to green."""

import time
from contextlib import ExitStack
from datetime import timedelta
from random import Random

from destination import Broken
from installation import Installation
from life import MORNINGS_TO_RECOVER, MORNINGS_WITH_FAULTS, SECONDS_TO_NOTICE
from rig import WAYBILL
from servers import free_port, openssh, run

from . import people
from .importer import SOURCE, Importer
from .line import unreliable

# The name of each bundle, and whether it has a ledger.
BUNDLES = {"invoices": False, "credits": False, "customers": True, "products": True}
RECENT_DELIVERIES = 3
# After a lost connection and a pause, one job probes the server. The others may wait for its lease and then for their next wake-up.
SECONDS_FOR_A_PROBE = 45 + 60 + 15


class InterruptedLife:
    def __init__(self, waybill: Installation, stack: ExitStack, seed: int) -> None:
        self.waybill, self.stack, self.random, self.today = waybill, stack, Random(seed), 0
        self.importers = [Importer(waybill, name, has_ledger, seed) for name, has_ledger in BUNDLES.items()]

    def files(self) -> int:
        return sum(len(importer.seen) for importer in self.importers)

    def live(self) -> None:
        self.install()
        for _ in range(MORNINGS_WITH_FAULTS):
            self.next_morning(self.random.choice([1, 1, 1, 9]), has_faults=True)
            for _ in range(2):
                self.operate([one for one in self.importers if one.random.random() < 0.5])
            if self.random.random() < 0.3:
                print(run(WAYBILL, "purge"))
        print("the faults stop")
        for _ in range(MORNINGS_TO_RECOVER):
            self.next_morning(1, has_faults=False)
            # Where order is kept, each round lets only one more delivery through.
            for _ in range(MORNINGS_WITH_FAULTS):
                if not self.operate(self.importers):
                    break
            left = {one.folder.name: one.items() or one.lacking() for one in self.importers}
            if not any(left.values()):
                return
        raise Broken(f"advice: it does not lead to green: {left}")

    def install(self) -> None:
        self.waybill.sql(SOURCE)
        port = free_port()
        self.stack.enter_context(openssh(port))
        for importer in self.importers:
            print(f"{importer.folder.name}: {importer.features()}")
            importer.write_bundle(self.stack.enter_context(unreliable(port, importer.must_drop)))
        self.waybill.start()
        self.stack.callback(self.waybill.stop)
        self.waybill.invite_people()

    def next_morning(self, days: int, has_faults: bool) -> None:
        self.today += days
        print(f"day {self.today}")
        self.waybill.let_pass(timedelta(days=days))
        for importer in self.importers:
            importer.has_faults, importer.drop_at = has_faults, None
            if not has_faults or importer.random.random() < 0.4:
                people.run_script(importer)
            if has_faults:
                importer.change_records(self.today)
                if importer.random.random() < 0.6:
                    importer.plan_a_drop()
            if has_faults or importer.has_ledger:
                people.create_job(importer, self.today)
            if has_faults and importer.random.random() < 0.15:
                time.sleep(importer.random.random())
                people.cancel(importer, self.today)
        self.compare()

    def operate(self, importers: list[Importer]) -> bool:
        if has_acted := any([people.follow_advice(importer) for importer in importers]):  # noqa: C419 - All must act.
            self.compare()
        return has_acted

    def compare(self) -> None:
        deadline = time.monotonic() + SECONDS_FOR_A_PROBE + SECONDS_TO_NOTICE
        while True:
            self.waybill.wait_until_idle()
            for importer in self.importers:
                importer.work()
                check_states(importer)
            if not (lies := [one for one in map(why_green_is_wrong, self.importers) if one]):
                return
            if time.monotonic() > deadline:
                raise Broken(f"green: {lies}")


def why_green_is_wrong(importer: Importer) -> str | None:
    """If `status` lists nothing, each job has delivered its records, unless a person has ended it."""
    if importer.items():
        return None
    lacking = set(importer.lacking())
    for day, key in importer.keys.items():
        # A new record is owed by the job of its day. A changed one may have to wait for the next job.
        missing = {one for one in importer.days.get(day, []) if one in lacking and one not in importer.imported}
        if missing and key not in importer.closed and not (importer.has_ledger and importer.closed):
            return f"{importer.folder.name} lacks {sorted(missing)} of {key}"
    return None


def check_states(importer: Importer) -> None:
    """The code for scripts and the state in the lists must each agree with the partner's folder."""
    for key in list(importer.keys.values())[-RECENT_DELIVERIES:]:
        job = importer.get(f"/v1/jobs/{people.jobs_of(importer, key)[0]['job']}")
        for_scripts, in_lists = job["delivery"]["state"], job.get("file_state")
        names = [file.name for file in importer.files() if key in (file.stem, file.name.rpartition("-")[0])]
        is_whole = f"{key}.csv" in names or f"{key}-manifest.csv" in names
        is_open = in_lists in ("waiting", "sending", "replacing", "unknown")
        if (for_scripts == "not_delivered" and (names or is_open)) or (
            "delivered" in (for_scripts, in_lists) and not (is_whole and for_scripts == "delivered")
        ):
            raise Broken(f"state: {key} is {for_scripts} and {in_lists}, and the partner has {names}")
