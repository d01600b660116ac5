"""What is true at one destination: a table that lives like a company's, and what the partner has got of it."""

import csv
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

from psycopg import Connection

from destination import Broken, Destination
from installation import TENANTS, Installation
from rig import WAYBILL
from servers import run

APPROVED = "SELECT * FROM {table} WHERE status <> 'on hold'"
RECENT = " AND created_at >= :delivered_until::timestamptz - interval '2 days'"
# The options of `partner add` for each kind of query. The table of products has no creation time.
QUERIES = {
    "orders": ["--table", "{table}"],
    "products": ["--table", "{table}"],
    "customers": ["--table", "{table}", "--send", "changes"],
    "payments": ["--row-key", "id", "--sql", APPROVED],
    "refunds": ["--row-key", "id", "--sql", APPROVED + RECENT],
}


@dataclass
class Row:
    key: int
    status: str = "approved"
    version: int = 1


class Shop(Destination):
    def __init__(self, waybill: Installation, name: str, seed: int) -> None:
        super().__init__(waybill, TENANTS[0], "", Path("inbox", name).resolve(), seed)
        self.name, self.table, self.settings = name, f"source.{name}", Path("partners", name, "destinations.toml")
        self.sends_changes, self.skips_holds = "changes" in QUERIES[name], "--sql" in QUERIES[name]
        self.is_purged = self.random.random() < 0.7
        self.rows: dict[int, Row] = {}
        self.received: dict[int, dict[str, str]] = {}
        self.files: set[str] = set()
        self.last_key = self.added_columns = 0
        # This row was committed after today's run, so it is due only with the next.
        self.late_key: int | None = None
        self.queries = ["rows"]

    def add_partner(self, server: str) -> None:
        self.folder.mkdir(parents=True)
        columns = "id integer PRIMARY KEY, amount numeric DEFAULT 10, status text, version integer"
        self.waybill.sql(f"CREATE TABLE {self.table} ({columns}{', created_at timestamptz' * self.has_times()})")
        login = ["--to", f"{server}{self.folder}", "--key-file", "key", "--host-key", Path("host_key.pub").read_text()]
        source = [
            "--from",
            self.waybill.url,
            "--all-rows",
            *(one.format(table=self.table) for one in QUERIES[self.name]),
        ]
        schedule = ["--schedule", "06:00", "--time-zone", "UTC"]
        run(WAYBILL, "partner", "add", self.name, "--tenant", self.tenant, *login, *source, *schedule)
        self.destination = tomllib.loads(self.settings.read_text())["destination"][0]["id"]
        self.edit("^row_key", 'amount = "amount"\nrow_key')
        if self.is_purged:
            self.edit(r"^\[destination.rules]", '[destination.rules]\nkeep_rows = "40d"')

    def has_times(self) -> bool:
        return self.name != "products"

    def edit(self, pattern: str, replacement: str) -> None:
        text, count = re.subn(pattern, replacement, self.settings.read_text(), count=1, flags=re.MULTILINE)
        if not count:
            raise LookupError(f"{self.settings} has nothing like {pattern}")
        self.settings.write_text(text)

    def enter_rows(self) -> None:
        """Some are backdated within the lookback, and some orders have no time at all."""
        for _ in range(self.random.randrange(5)):
            age = self.random.choice(["'0'", "'30 hours'", "NULL" if self.name == "orders" else "'0'"])
            self.enter(self.waybill.database, age)

    def enter(self, database: Connection, age: str = "'0'") -> int:
        self.last_key += 1
        self.rows[self.last_key] = Row(self.last_key)
        created = f", now() - {age}::interval" * self.has_times()
        database.execute(f"INSERT INTO {self.table} VALUES ({self.last_key}, 10, 'approved', 1{created})")
        return self.last_key

    def note_sent_earlier(self) -> None:
        self.received = {key: {"version": str(row.version)} for key, row in self.rows.items()}

    def change_rows(self) -> None:
        for row in list(self.rows.values()):
            if self.random.random() < 0.6:
                continue
            if self.random.random() < 0.2:
                self.log(f"{row.key} is erased")
                self.waybill.sql(f"DELETE FROM {self.table} WHERE id = %s", self.rows.pop(row.key).key)
            elif row.key in self.received:
                self.update(row, "shipped")
            else:
                self.waybill.sql(f"UPDATE {self.table} SET amount = amount + 1 WHERE id = %s", row.key)
                self.update(row, "on hold")

    def release_holds(self, share: float) -> None:
        for row in self.rows.values():
            if row.status == "on hold" and self.random.random() < share:
                self.update(row, "approved")

    def update(self, row: Row, status: str) -> None:
        self.log(f"{row.key} is {status}")
        row.status, row.version = status, row.version + 1
        self.waybill.sql(
            f"UPDATE {self.table} SET status = %s, version = %s WHERE id = %s", status, row.version, row.key
        )

    def move_schedule(self) -> None:
        self.edit(r'^cron = "\d+ \d+', f'cron = "{self.random.randrange(60)} {self.random.randrange(2, 9)}')

    def add_column(self) -> None:
        self.added_columns += 1
        column = f"note_{self.added_columns}"
        self.waybill.sql(f"ALTER TABLE {self.table} ADD {column} text DEFAULT 'none'")
        if "--table" in QUERIES[self.name]:
            self.edit("SELECT ", f"SELECT {column}, ")

    def work(self) -> None:
        for path in sorted(self.folder.glob("*.csv"), key=lambda path: path.stat().st_mtime_ns):
            if path.name not in self.files:
                self.files.add(path.name)
                for row in csv.DictReader(path.read_text().splitlines()):
                    self.receive(row)

    def receive(self, row: dict[str, str]) -> None:
        earlier = self.received.get(int(row["id"]))
        if earlier == row or (earlier and not self.sends_changes):
            raise Broken(f"once: {self.name} gets {row} after {earlier}")
        self.received[int(row["id"])] = row

    def lacking(self) -> list[int]:
        def has(row: Row) -> bool:
            got = self.received.get(row.key)
            return got is not None and (not self.sends_changes or int(got["version"]) == row.version)

        due = [row for row in self.rows.values() if row.status != "on hold" or not self.skips_holds]
        return [row.key for row in due if not has(row) and row.key != self.late_key]
