"""A bundle whose features are drawn at random. Two tenants share its query, schedule and rules."""

import uuid
from datetime import datetime
from pathlib import Path
from random import Random

from installation import TENANTS

ANSWER_DAYS = 2
MAX_ROWS = 5
MANIFEST = """partner = "{name}"
revision = {revision}
builder.builtin = "csv"
destination.builtin = "sftp"
names.final = "*.csv"
limits.read_back_mib = {read_back}
contract = {{ publishes_whole = {has_proof}, one_name_space = true, may_remove_temporaries = true, empty = "skip" }}
[options]
encoding = "iso-8859-1"
"""
SHAPES = {
    "file": 'name = "{stem}.csv"\nquery = "{query}"',
    "set": '[[member]]\nname = "{stem}-{{part}}.csv"\nquery = "{query}"\nsplit = {{ rows = 2 }}',
    "pieces": '[[member]]\nname = "{stem}.csv"\nquery = "{query}"\npieces = {{ rows = 2 }}',
}
ANSWERS = f"""[[answers]]
builtin = "csv"
name = "answers/{{final.stem}}.txt"
period_seconds = {ANSWER_DAYS * 86400 - 3600}
every_seconds = 3600
options = {{ row_columns = "id", result_column = "result" }}"""
RETURNS = f"""[[answers]]
builtin = "camt054"
name = "answers/*.xml"
period_seconds = {60 * 86400}
every_seconds = 3600
silence = 'accepted'"""
QUERY = """[shared.queries.{query}]
url = "{url}"
sql = '''SELECT id, amount, payee FROM source.payments WHERE tenant = :tenant::uuid AND bundle = '{name}' {filter}
AND changed_at >= :delivered_until::timestamptz - interval '1 day' ORDER BY id'''
row_key = ["id"]
send = "once"
amount = "amount"
currency = 'EUR'"""
SCHEDULE = '[[shared.schedule]]\nname = "{}"\ncron = "0 6 * * {}"\nmissed = "merge"'
DESTINATION = '[[destination]]\nid = "{}"\nname = "{}"\ntenant = "{}"\npath = "{}"'


def is_healthy(seed: int) -> bool:
    return seed % 10 == 0


class Bundle:
    def __init__(self, shape: str, random: Random, source_url: str, seed: int) -> None:
        self.name, self.source_url = shape, source_url
        self.is_scheduled = random.random() < 0.7
        self.has_answers = random.random() < 0.7
        self.has_returns = random.random() < 0.5
        self.holds_bad_rows = random.random() < 0.5
        self.has_max_rows = random.random() < 0.25
        self.keeps_files = random.random() < 0.5
        self.needs_approval = random.random() < 0.3 and shape != "pieces"
        self.has_serials = random.random() < 0.4 and shape != "pieces"
        # Without proof, each outcome is unknown until an answer or a person settles it.
        self.has_proof = random.random() < 0.8
        self.sends_in_parallel = shape == "pieces" and seed % 3 != 2
        self.rests_at_weekends = is_healthy(seed)
        if is_healthy(seed):
            # These would need a person although nothing has gone wrong.
            self.needs_approval, self.has_max_rows, self.has_proof = False, False, True
        # People edit the remaining settings.
        self.query, self.schedule, self.revision = "rows", "daily", 1
        self.selects_expenses = self.has_lost_schedule = self.has_typo = False
        self.written: dict[str, list[str]] = {}

    def features(self) -> str:
        return " ".join(name for name, value in vars(self).items() if value is True)

    def runs_on(self, day: datetime) -> bool:
        return day.weekday() < 5 or not self.rests_at_weekends

    def destination(self, tenant: str) -> str:
        return str(uuid.uuid5(uuid.UUID(tenant), self.name))

    def folder(self, tenant: str) -> Path:
        return Path("inbox", f"{self.name}-{tenant[-1]}").resolve()

    def write(self) -> bool:
        """Returns true if a file has changed."""
        folder = Path("partners", self.name)
        folder.mkdir(parents=True, exist_ok=True)
        before, self.written = self.written, {"partner.toml": self.manifest(), "destinations.toml": self.destinations()}
        for name, lines in self.written.items():
            if lines != before.get(name):
                (folder / name).write_text("\n".join(lines))
        return before != self.written

    def manifest(self) -> list[str]:
        proof = {"has_proof": str(self.has_proof).lower(), "read_back": int(self.has_proof)}
        return [
            MANIFEST.format(name=self.name, revision=self.revision, **proof),
            SHAPES[self.name].format(stem="n{serial:4}" if self.has_serials else "{key}", query=self.query),
            ANSWERS * self.has_answers,
            RETURNS * self.has_returns,
        ]

    def destinations(self) -> list[str]:
        schedule = SCHEDULE.format(self.schedule, "MON-FRI" if self.rests_at_weekends else "*")
        only_payments = "AND NOT is_expense" * (not self.selects_expenses)
        return [
            QUERY.format(query=self.query, url=self.source_url, name=self.name, filter=only_payments),
            'bad_rows = "hold"' * self.holds_bad_rows,
            f"max_rows = {MAX_ROWS}" * self.has_max_rows,
            "[shared.rules]",
            "approval = true" * self.needs_approval,
            'keep_files = "5d"' * self.keeps_files,
            "serial = { first = 1 }" * self.has_serials,
            "sessions = 4" * self.sends_in_parallel,
            "in_ordr = true" * self.has_typo,
            schedule * (self.is_scheduled and not self.has_lost_schedule),
            *(DESTINATION.format(self.destination(one), self.name, one, self.folder(one)) for one in TENANTS),
        ]
