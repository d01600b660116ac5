"""The life of one installation: weeks with faults and the way back to green, or a healthy year."""

import time
from collections.abc import Callable
from datetime import timedelta
from random import Random
from typing import Any

import events
import judge
import offers
import people
from bundle import SHAPES, Bundle, is_healthy
from destination import Broken
from installation import TENANTS, Installation
from partner import SOURCE, Partner, keys
from rig import WAYBILL
from servers import run, until

MORNINGS_WITH_FAULTS = 9
MORNINGS_TO_RECOVER = 8
# The days between the mornings of a healthy year, which every tenth seed lives.
HEALTHY_YEAR = [1] * 7 + [9, 30, 60, 90, 170]
# A host has this many real seconds to notice something. The simulated day does not move meanwhile.
SECONDS_TO_NOTICE = 30


class Life:
    def __init__(self, waybill: Installation, seed: int) -> None:
        self.waybill, self.random, self.today = waybill, Random(seed), 0
        # The offers have their own draws, so that they do not change what happens in a seed's life.
        self.choices = Random(f"{seed} offers")
        self.months: set[str] = set()
        self.is_healthy = is_healthy(seed)
        self.bundles = [Bundle(shape, self.random, waybill.url, seed) for shape in SHAPES]
        self.partners = [Partner(waybill, bundle, tenant, seed) for bundle in self.bundles for tenant in TENANTS]

    def active(self) -> list[Partner]:
        return [partner for partner in self.partners if not partner.is_retired]

    def files(self) -> int:
        return sum(len(partner.files) for partner in self.partners)

    def live(self) -> None:
        self.install()
        if self.is_healthy:
            self.live_without_faults()
        else:
            self.live_with_faults()
            self.return_to_green()
        for tenant in TENANTS:
            print(self.waybill.command(tenant, "status"))

    def install(self) -> None:
        self.waybill.sql(SOURCE)
        for bundle in self.bundles:
            print(f"{bundle.name}: {bundle.features()}")
            bundle.write()
        self.waybill.start()
        self.waybill.invite_people()
        for partner in self.partners:
            events.enter_history(partner)
            partner.post("row-skips", reason="paid by the earlier system")

    def live_without_faults(self) -> None:
        for days in HEALTHY_YEAR:
            if self.random.random() < 0.2:
                print(f"the host restarts. {run(WAYBILL, 'purge')}")
                self.waybill.stop()
                self.waybill.start()
            self.next_morning(days)

    def live_with_faults(self) -> None:
        backup = self.random.randrange(MORNINGS_WITH_FAULTS - 1)
        restore = backup + self.random.randint(1, 3)
        for morning in range(MORNINGS_WITH_FAULTS):
            for partner in self.active():
                partner.has_faults = True
                events.draw(partner)
            self.save_edits()
            self.next_morning(self.random.choice([1, 1, 1, 1, 3, 9]))
            self.operate([partner for partner in self.partners if partner.random.random() < 0.7])
            if morning == backup:
                print("a backup is taken")
                self.waybill.back_up()
            elif morning == restore:
                self.restore()
            elif self.random.random() < 0.3:
                print(run(WAYBILL, "purge"))
                self.compare()

    def return_to_green(self) -> None:
        print("the faults stop")
        for partner in self.partners:
            partner.has_faults = False
        for _ in range(MORNINGS_TO_RECOVER):
            self.next_morning(1, has_new_rows=False)
            for _ in range(3):
                self.operate(self.partners)
            left = {one.folder.name: one.items() or keys(one.lacking()) * (not one.is_retired) for one in self.partners}
            if not any(left.values()):
                return
        raise Broken(f"advice: it does not lead to green: {left}")

    def next_morning(self, days: int, has_new_rows: bool = True) -> None:
        for partner in self.active() if has_new_rows else []:
            for _ in range(partner.random.randrange(5)):
                partner.enter()
        self.today += days
        print(f"day {self.today}")
        self.waybill.let_pass(timedelta(days=days))
        for partner in self.active():
            for payment in partner.lacking() if partner.bundle.runs_on(self.waybill.now()) else []:
                payment.due_on = payment.due_on or self.today
            creates_job = not partner.has_faults or partner.random.random() < 0.6
            if creates_job and not partner.bundle.is_scheduled:
                partner.post(
                    "/v1/jobs", destination=partner.destination, delivery_key=f"{partner.bundle.name}{self.today}"
                )
        self.compare()
        self.check_at_rest(lambda: [offers.check_states(self.waybill, tenant) for tenant in TENANTS])
        self.check_at_rest(lambda: offers.try_offers(self.waybill, self.partners, self.choices))

    def check_at_rest(self, check: Callable[[], object]) -> None:
        """Repeats a failed check once if the host has changed something between its requests."""
        progress = self.waybill.progress()
        try:
            check()
        except Broken:
            self.waybill.wait_until_idle()
            if self.waybill.progress() == progress:
                raise
            check()

    def operate(self, partners: list[Partner]) -> None:
        if [partner for partner in partners if people.follow_advice(partner)]:
            self.save_edits()
            self.compare()

    def save_edits(self) -> None:
        if [bundle for bundle in self.bundles if bundle.write()]:
            # An edit takes effect after two scans.
            self.waybill.wait_until_idle(3)

    def restore(self) -> None:
        def recover(**confirmation: str) -> Any:
            return self.waybill.request("admin", "POST", "/v1/database/recoveries", {"reason": "disk", **confirmation})

        # The journal may lack the decisions of the last three seconds.
        self.waybill.wait_until_idle(5)
        self.waybill.restore()
        until("the host's journal", lambda: recover()["ends_hold"], every=1)
        plan = recover(confirm=recover()["code"])
        print(f"the backup is restored: {plan}")
        retired = {one["about"] for one in plan["lost_requests"] if one["action"] == "destination.retire"}
        resumed = {one["about"] for one in plan["lost_requests"] if one["action"] == "destination.enable"}
        for partner in self.partners:
            # A recovery names a lost resumption, but does not repeat it, so the destination is paused as in the backup.
            if partner.bundle.name in resumed:
                is_enabled = self.waybill.sql("SELECT enabled FROM destinations WHERE id = %s", partner.destination)
                partner.is_disabled = not is_enabled
            if partner.is_retired and partner.bundle.name in retired:
                events.the_partner_is_retired(partner)
        self.compare()

    def compare(self) -> None:
        """Lets the host and the partners finish their work, and then judges what Waybill says."""
        self.months.add(f"{self.waybill.now():%Y-%m}")
        deadline = None
        while True:
            self.waybill.wait_until_idle()
            if answering := [partner for partner in self.partners if partner.work(self.today)]:
                # This stands for the hour after which the host would list the folder by itself.
                for partner in answering:
                    partner.post("answer-fetches")
                continue
            try:
                for partner in self.partners:
                    if self.is_healthy and (items := partner.items()):
                        raise Broken(f"quiet: {partner.folder.name} is healthy, and status lists {items}")
                    judge.check_green(partner, self.today)
                    judge.check_sums(partner, self.months)
                return
            except Broken:
                deadline = deadline or time.monotonic() + SECONDS_TO_NOTICE
                if time.monotonic() > deadline:
                    raise
