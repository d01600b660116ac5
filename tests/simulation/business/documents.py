"""Payments, receipts, orders and invoices that are put on hold for days or months, and gain and lose lines meanwhile."""

import csv
import json
import re
import tomllib
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

from psycopg import Connection

from destination import Broken, Destination
from installation import TENANTS, Installation
from rig import WAYBILL
from servers import run

from .shop import RECENT

IN_PERIOD = " AND created_at >= :period_start::timestamptz AND created_at < :period_end::timestamptz"
# These kinds have one line, and always this lower bound. The others have a watermark in half of the seeds.
BOUNDS = {"transfers": RECENT, "receipts": IN_PERIOD}
LONG_HOLD = timedelta(days=150)
# What each kind adds to partner.toml.
MEMBERS = {
    "transfers": "",
    "receipts": "",
    "shipments": "[[member]]\nname = 'order-{value}.csv'\nquery = 'rows'\npieces = { by = 'id' }\n",
    "invoices": "[[member]]\nname = 'heads-{key}.csv'\nquery = 'heads'\n"
    "[[member]]\nname = 'lines-{key}.csv'\nquery = 'rows'\n",
}


@dataclass
class Document:
    key: int
    is_held: bool
    lines: set[int]
    last_line: int
    held_until: datetime | None = None


class Documents(Destination):
    """The user writes the query. Only if it has a lower bound may a released document need a decision."""

    def __init__(self, waybill: Installation, name: str, seed: int) -> None:
        super().__init__(waybill, TENANTS[0], "", Path("inbox", name).resolve(), seed)
        self.name, self.table = name, f"source.{name}"
        self.bound = BOUNDS.get(name) or self.random.choice(["", RECENT])
        self.queries = ["heads", "rows"] if name == "invoices" else ["rows"]
        # This document was committed after today's run, so it is due only with the next.
        self.late_key: int | None = None
        self.documents: dict[int, Document] = {}
        self.received: set[int] = set()
        self.files: set[str] = set()

    def add_partner(self, server: str) -> None:
        self.folder.mkdir(parents=True)
        self.waybill.sql(f"CREATE TABLE {self.table} (id integer, is_held boolean, created_at timestamptz)")
        self.waybill.sql(f"CREATE TABLE {self.table}_lines (id integer, line integer)")
        owed = "WHERE NOT is_held" + self.bound
        lines = f"SELECT id, line FROM {self.table}_lines JOIN {self.table} USING (id) {owed} ORDER BY id, line"
        login = ["--to", f"{server}{self.folder}", "--key-file", "key", "--host-key", Path("host_key.pub").read_text()]
        source = ["--from", self.waybill.url, "--all-rows", "--row-key", "id,line", "--sql", lines]
        schedule = ["--schedule", "06:00", "--time-zone", "UTC"]
        run(WAYBILL, "partner", "add", self.name, "--tenant", self.tenant, *login, *source, *schedule)
        manifest, settings = (Path("partners", self.name, name) for name in ("partner.toml", "destinations.toml"))
        text = settings.read_text().replace("\ncron", '\nmissed = "merge"\ncron')
        entry = tomllib.loads(text)["destination"][0]
        self.destination = entry["id"]
        if self.name == "invoices":
            heads = entry["queries"]["rows"] | {"sql": f"SELECT id FROM {self.table} {owed}", "row_key": ["id"]}
            table = "".join(f"{key} = {json.dumps(value)}\n" for key, value in heads.items())
            text = text.replace("[destination.rules]", f"[destination.queries.heads]\n{table}[destination.rules]")
        # A purge would keep the balance from reaching the oldest holds.
        if not self.bound:
            text = text.replace("[destination.rules]", '[destination.rules]\nkeep_rows = "40d"')
        settings.write_text(text)
        if members := MEMBERS[self.name]:
            before, _, options = manifest.read_text().partition("[options]")
            manifest.write_text(f"{before}{members}[options]{re.sub('(?m)^name = .*', '', options)}")
        self.log(f"the query selects {owed}")

    def enter_rows(self) -> None:
        for _ in range(self.random.randrange(4)):
            self.enter(self.waybill.database, is_held=self.random.random() < 0.3)

    def enter(self, database: Connection, is_held: bool = False) -> int:
        document = Document(len(self.documents) + 1, is_held, set(), 0)
        self.documents[document.key] = document
        self.log(f"{document.key} is entered{', on hold' * is_held}")
        database.execute(f"INSERT INTO {self.table} VALUES (%s, %s, now())", (document.key, is_held))
        for _ in range(1 if self.name in BOUNDS else 2):
            self.add_line(database, document)
        return document.key

    def enter_long_hold(self) -> None:
        self.documents[self.enter(self.waybill.database, is_held=True)].held_until = self.waybill.now() + LONG_HOLD

    def note_sent_earlier(self) -> None:
        self.received = set(self.documents)

    def add_line(self, database: Connection, document: Document) -> None:
        document.last_line += 1
        document.lines.add(document.last_line)
        database.execute(f"INSERT INTO {self.table}_lines VALUES (%s, %s)", (document.key, document.last_line))

    def change_rows(self) -> None:
        for document in self.documents.values():
            if document.key not in self.received and not document.is_held and self.random.random() < 0.5:
                self.hold(document, True)
            if not document.is_held or self.name in BOUNDS:
                continue
            if self.random.random() < 0.3:
                self.log(f"{document.key} gains a line")
                self.add_line(self.waybill.database, document)
            if len(document.lines) > 1 and self.random.random() < 0.1:
                self.log(f"{document.key} loses a line")
                line = min(document.lines)
                document.lines.remove(line)
                self.waybill.sql(f"DELETE FROM {self.table}_lines WHERE (id, line) = (%s, %s)", document.key, line)

    def release_holds(self, share: float) -> None:
        now = self.waybill.now()
        for document in self.documents.values():
            if document.is_held and now >= (document.held_until or now) and self.random.random() < share:
                self.hold(document, False)

    def hold(self, document: Document, is_held: bool) -> None:
        self.log(f"{document.key} is {'put on hold' if is_held else 'released'}")
        document.is_held = is_held
        self.waybill.sql(f"UPDATE {self.table} SET is_held = %s WHERE id = %s", is_held, document.key)

    def work(self) -> None:
        """The partner imports new files, and an operator sends the rows that a lower bound has hidden."""
        self.import_files()
        # The run that reads back can find a document that was committed after the balance.
        for _ in range(2):
            if self.bound and self.needs_run():
                self.waybill.command(self.tenant, "partner", "run", self.name, "--wait")
                self.import_files()

    def needs_run(self) -> bool:
        if any(item.get("kind") == "rows_missed" for item in self.items()):
            self.log("the missed rows are sent")
            self.waybill.command(self.tenant, "partner", "balance", self.name, "--send", "--reason", "released")
            return True
        # The balance may have found a withdrawn row after today's run, so that the next run sends it.
        owed = self.get(f"/v1/destinations/{self.destination}")["record_of_rows"]["owed"]
        return bool(self.lacking()) and "due" in owed

    def import_files(self) -> None:
        for path in self.folder.glob("*.csv"):
            if path.name not in self.files and not path.name.startswith("heads-"):
                self.files.add(path.name)
                self.receive(path)

    def receive(self, path: Path) -> None:
        got: dict[int, set[int]] = {}
        for row in rows_of(path):
            got.setdefault(int(row["id"]), set()).add(int(row["line"]))
        if self.name == "invoices":
            heads = {int(row["id"]) for row in rows_of(path.with_name(path.name.replace("lines-", "heads-", 1)))}
            if heads != got.keys():
                raise Broken(f"whole: {path.name} has the lines of {sorted(got)}, and the heads of {sorted(heads)}")
        for key, lines in got.items():
            if key in self.received:
                raise Broken(f"once: {self.name} gets {key} again")
            if lines != self.documents[key].lines:
                raise Broken(f"whole: {self.name} gets {key} with the lines {lines} of {self.documents[key].lines}")
            self.received.add(key)

    def lacking(self) -> list[int]:
        due = [key for key, document in self.documents.items() if not document.is_held and key != self.late_key]
        return [key for key in due if key not in self.received]


def rows_of(path: Path) -> list[dict[str, str]]:
    return list(csv.DictReader(path.read_text().splitlines()))
