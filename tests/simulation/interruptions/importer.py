"""What is true at one destination: the tenant's records, and the versions of them that the partner has imported."""

import csv
import getpass
import uuid
from pathlib import Path

from destination import Broken, Destination
from installation import TENANTS, Installation

SOURCE = "CREATE SCHEMA source; CREATE TABLE source.records (bundle text, id integer, day integer, version integer)"
MANIFEST = """partner = "{name}"
builder.builtin = "csv"
destination.builtin = "sftp"
names.final = "*.csv"
contract = {{ publishes_whole = true, one_name_space = true, may_remove_temporaries = true, empty = "skip" }}
"""
FILE = '[options]\nname = "{key}.csv"\nquery = "rows"'
SET = """[[member]]
name = "{key}-{part}.csv"
query = "rows"
split = { rows = 2 }
[[member]]
name = "{key}-manifest.csv"
list = { line = "{name}" }"""
DESTINATION = """[[destination]]
id = "{id}"
name = "{name}"
tenant = "{tenant}"
host = "127.0.0.1"
port = {port}
user = "{user}"
directory = "{folder}"
key_file = "{key}"
host_keys = ["{host_key}"]
[destination.rules]
approval = {approval}
{in_order}
[destination.queries.rows]
url = "{url}"
all_rows = true
sql = "SELECT id, version FROM source.records WHERE bundle = '{name}' {filter} ORDER BY id"
"""
LEDGER = 'row_key = ["id"]\nsend = "changes"'


class Importer(Destination):
    """With a ledger, each job sends the records that have changed. Without one, it sends the records of one day."""

    def __init__(self, waybill: Installation, name: str, has_ledger: bool, seed: int) -> None:
        tenant = TENANTS[0]
        destination = str(uuid.uuid5(uuid.UUID(tenant), name))
        super().__init__(waybill, tenant, destination, Path("inbox", name).resolve(), seed)
        self.has_ledger = has_ledger
        self.gets_sets = has_ledger or self.random.random() < 0.6
        self.awaits_manifest = self.gets_sets and self.random.random() < (0.8 if has_ledger else 0.4)
        self.needs_approval = self.random.random() < (0.25 if has_ledger else 0.6)
        self.is_in_order = self.random.random() < 0.25
        # The version of each record in the source, and at the partner.
        self.versions: dict[int, int] = {}
        self.imported: dict[int, int] = {}
        self.seen: set[str] = set()
        # The records of each day, and the key under which a script has last sent them.
        self.days: dict[int, list[int]] = {}
        self.keys: dict[int, str] = {}
        # The keys of the deliveries that a person has canceled or given up.
        self.closed: set[str] = set()
        # The connection drops once the folder has this many files, and this many further packets have passed.
        self.drop_at: tuple[int, int] | None = None
        self.folder.mkdir(parents=True)

    def features(self) -> str:
        return " ".join(name for name, value in vars(self).items() if value is True)

    def write_bundle(self, port: int) -> None:
        name = self.folder.name
        folder = Path("partners", name)
        folder.mkdir(parents=True)
        (folder / "partner.toml").write_text(MANIFEST.format(name=name) + (SET if self.gets_sets else FILE))
        destination = DESTINATION.format(
            id=self.destination,
            name=name,
            tenant=self.tenant,
            port=port,
            user=getpass.getuser(),
            folder=self.folder,
            key=Path("key").resolve(),
            host_key=Path("host_key.pub").read_text().strip(),
            approval=str(self.needs_approval).lower(),
            in_order="in_order = true" * self.is_in_order,
            url=self.waybill.url,
            filter="" if self.has_ledger else "AND day = :day::integer",
        )
        (folder / "destinations.toml").write_text(destination + LEDGER * self.has_ledger)

    def change_records(self, today: int) -> None:
        name = self.folder.name
        if self.has_ledger:
            for record in self.random.sample(sorted(self.versions), min(3, len(self.versions))):
                self.versions[record] += 1
                change = "UPDATE source.records SET version = version + 1 WHERE (bundle, id) = (%s, %s)"
                self.waybill.sql(change, name, record)
        first = len(self.versions) + 1
        self.days[today] = list(range(first, first + self.random.randint(1, 2 if self.has_ledger else 4)))
        for record in self.days[today]:
            self.versions[record] = 1
            self.waybill.sql("INSERT INTO source.records VALUES (%s, %s, %s, 1)", name, record, today)

    def plan_a_drop(self) -> None:
        self.drop_at = len(self.files()) + self.random.randrange(3), self.random.randrange(40)

    def must_drop(self) -> bool:
        if (plan := self.drop_at) is None or len(self.files()) < plan[0]:
            return False
        self.drop_at = (plan[0], plan[1] - 1) if plan[1] else None
        return self.drop_at is None

    def files(self) -> list[Path]:
        """In the order of their arrival."""
        return sorted(self.folder.glob("[!.]*.csv"), key=lambda path: path.stat().st_mtime_ns)

    def lacking(self) -> list[int]:
        return [record for record, version in self.versions.items() if self.imported.get(record) != version]

    def work(self) -> None:
        for path in self.files():
            if path.name in self.seen:
                continue
            self.seen.add(path.name)
            if not path.name.endswith("-manifest.csv"):
                if not self.awaits_manifest:
                    self.import_file(path)
            elif self.awaits_manifest:
                for name in path.read_text().split():
                    self.import_file(self.folder / name)

    def import_file(self, path: Path) -> None:
        rows = {int(row["id"]): int(row["version"]) for row in csv.DictReader(path.read_text().splitlines())}
        self.log(f"imports {path.name} with {rows}")
        for record, version in rows.items():
            if version <= self.imported.get(record, 0):
                promise = "once" if version == self.imported[record] else "order"
                had = f"although it has version {self.imported[record]}"
                raise Broken(f"{promise}: {self.folder.name} gets version {version} of {record} in {path.name}, {had}")
            self.imported[record] = version
