"""The year of one installation in which nothing goes wrong, although rows and settings keep changing."""

import getpass
import time
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from random import Random

import psycopg

from destination import Broken
from installation import Installation
from life import SECONDS_TO_NOTICE
from rig import WAYBILL
from servers import free_port, openssh, run, until

from .documents import MEMBERS, Documents
from .shop import QUERIES, Shop

# The days between its mornings.
YEAR = [1, 1, 1, 3, 1, 9, 1, 30, 1, 30, 60, 1, 90, 1, 135]
FINISHED_RUNS = """SELECT count(DISTINCT destination_id) FROM export_jobs
WHERE created_at > %s AND status NOT IN ('Queued', 'Running', 'Delivering')"""


class OrdinaryYear:
    def __init__(self, waybill: Installation, stack: ExitStack, seed: int) -> None:
        self.waybill, self.stack, self.random, self.today = waybill, stack, Random(seed), 0
        self.shops = [Shop(waybill, name, seed) for name in QUERIES]
        self.documents = [Documents(waybill, name, seed) for name in MEMBERS]
        self.all: list[Shop | Documents] = [*self.shops, *self.documents]

    def files(self) -> int:
        return sum(len(shop.files) for shop in self.all)

    def live(self) -> None:
        self.install()
        self.decide_about_first_files()
        for documents in self.documents:
            documents.enter_long_hold()
        for days in YEAR:
            for shop in self.all:
                shop.enter_rows()
                shop.release_holds(0.3)
            self.balance_shops()
            for shop in self.all:
                shop.change_rows()
            self.change_settings()
            self.next_morning(days, has_open_transaction=self.random.random() < 0.5)
            print(run(WAYBILL, "purge"))
        for shop in self.all:
            shop.release_holds(1)
        self.balance_shops()
        self.next_morning(1, has_open_transaction=False)

    def balance_shops(self) -> None:
        """This stands for a daily balance that sees the rows some hours before the next run. Documents get only the
        balances that the host starts."""
        for shop in self.shops:
            shop.post("row-balances")

    def decide_about_first_files(self) -> None:
        """Each table already has a row, which an earlier tool may have sent. So the first runs must wait."""
        for shop in self.all:
            shop.enter(self.waybill.database)
        self.pass_days(1)
        for shop in self.all:
            until(f"{shop.name} to wait", lambda shop=shop: any(one.get("kind") == "rows_held" for one in shop.items()))
            if list(shop.folder.glob("*.csv")):
                raise Broken(f"once: {shop.name} gets its first file without a decision")
            if self.random.random() < 0.5:
                shop.log(shop.post("actions/resume", rows_complete=True, reason="they lack these")["sentence"])
                continue
            for query in shop.queries:
                shop.log(shop.post("row-skips", query=query, all=True, reason="the old tool sent these")["sentence"])
            shop.note_sent_earlier()
        self.judge()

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

    def pass_days(self, days: int) -> None:
        self.today += days
        print(f"day {self.today}")
        self.waybill.let_pass(timedelta(days=days))

    def next_morning(self, days: int, has_open_transaction: bool) -> None:
        for shop in self.all:
            shop.late_key = None
        if has_open_transaction:
            self.pass_days_in_transaction(days)
        else:
            self.pass_days(days)
        self.judge()

    def pass_days_in_transaction(self, days: int) -> None:
        """Enters rows, and commits them only after the next run. That of a period may wait for the commit."""
        with psycopg.connect(self.waybill.url) as transaction:
            # A transaction that outlasts the lookback leads to a decision, which only documents may need.
            for shop in self.all if days == 1 else self.documents:
                shop.late_key = shop.enter(transaction)
                shop.log(f"{shop.late_key} is not committed yet")
            began = self.waybill.sql("SELECT now()")
            self.pass_days(days)
            until("the runs", lambda: self.waybill.sql(FINISHED_RUNS, began) >= len(self.all) - 1, every=0.25)

    def judge(self) -> None:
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
