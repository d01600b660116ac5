"""The year of one installation in which nothing goes wrong, although rows and settings keep changing."""

import getpass
import time
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from random import Random

from destination import Broken
from installation import Installation
from life import SECONDS_TO_NOTICE
from rig import WAYBILL
from servers import free_port, openssh, run

from .documents import MEMBERS, Documents
from .shop import QUERIES, Shop

# The days between its mornings.
YEAR = [1, 1, 1, 3, 1, 9, 1, 30, 1, 30, 60, 1, 90, 1, 135]


class OrdinaryYear:
    def __init__(self, waybill: Installation, stack: ExitStack, seed: int) -> None:
        self.waybill, self.stack, self.random, self.today = waybill, stack, Random(seed), 0
        self.shops = [Shop(waybill, name, seed) for name in QUERIES]
        self.all: list[Shop | Documents] = [*self.shops, *(Documents(waybill, name, seed) for name in MEMBERS)]

    def files(self) -> int:
        return sum(len(shop.files) for shop in self.all)

    def live(self) -> None:
        self.install()
        for days in YEAR:
            for shop in self.all:
                shop.enter_rows()
                shop.release_holds(0.3)
                # This stands for the daily balance, which sees the rows some hours before the next run does.
                shop.post("row-balances")
                shop.change_rows()
            self.change_settings()
            self.next_morning(days)
            print(run(WAYBILL, "purge"))
        for shop in self.all:
            shop.release_holds(1)
            shop.post("row-balances")
        self.next_morning(1)

    def install(self) -> None:
        self.waybill.sql("CREATE SCHEMA source")
        port = free_port()
        self.stack.enter_context(openssh(port))
        for one in self.all:
            one.add_partner(f"sftp://{getpass.getuser()}@127.0.0.1:{port}")
        for shop in self.shops:
            # The clock jumps over many runs.
            shop.edit("^cron", 'missed = "merge"\ncron')
        self.waybill.start()
        self.stack.callback(self.waybill.stop)
        self.waybill.invite_people()

    def change_settings(self) -> None:
        shop, change = (
            self.random.choice(self.shops),
            self.random.choice([Shop.move_schedule, Shop.add_column, rotate_key]),
        )
        shop.log(change.__name__.replace("_", " "))
        change(shop)
        # An edit takes effect after two scans.
        self.waybill.wait_until_idle(3)

    def next_morning(self, days: int) -> None:
        self.today += days
        print(f"day {self.today}")
        self.waybill.let_pass(timedelta(days=days))
        deadline = time.monotonic() + SECONDS_TO_NOTICE
        while fault := self.compare():
            if time.monotonic() > deadline:
                raise Broken(fault)

    def compare(self) -> str | None:
        self.waybill.wait_until_idle()
        for shop in self.all:
            shop.work()
            if items := shop.items():
                return f"quiet: {shop.name} is healthy, and status lists {items}"
            if lacking := shop.lacking():
                return f"green: {shop.name} lacks {lacking}"
        return None


def rotate_key(shop: Shop) -> None:
    key = Path(f"key-{shop.random.getrandbits(32)}").resolve()
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    with Path("key.pub").open("a") as authorized:
        authorized.write(key.with_suffix(".pub").read_text())
    shop.edit("^key_file = .*", f'key_file = "{key}"')
