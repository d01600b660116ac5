"""The partners of the check of plans: directories that get rows from one table, and answer when they are told to."""

import json
import subprocess
import uuid
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import psycopg

from rig import INBOX, WAYBILL, Rig
from servers import PATIENCE, until

TENANT = uuid.UUID(int=1)
PAYMENTS = """CREATE TABLE payments (destination text, id integer, amount numeric, changed timestamptz,
PRIMARY KEY (destination, id))"""
MANIFEST = """partner = "{name}"
revision = 1
builder.builtin = "{builder}"
destination.builtin = "sftp"
names = {{ final = "*.csv", temporary = ".{{attempt}}.part" }}
contract = {{ publishes_whole = {is_proof}, one_name_space = true, may_remove_temporaries = true, empty = "skip" }}
"""
DESTINATION = """[[destination]]
id = "{id}"
name = "{name}"
tenant = "{tenant}"
path = "{folder}"
[destination.queries.rows]
url = "{url}"
sql = '''SELECT id, amount FROM payments
WHERE destination = '{name}' AND changed >= :delivered_until::timestamptz - interval '1 day' ORDER BY id'''
all_rows = true
row_key = ["id"]
send = "{send}"
amount = "amount"
currency = "EUR"
{query}
[destination.rules]
{rules}
"""
WHOLE_FILE = '[options]\nname = "{key}.csv"\n'
# It labels each row, and fails on a negative amount.
TEMPLATE = """format = "text"
template = '''{% for row in rows %}{{ ("L" ~ row.id) | label(row) }},{{ row.amount | units(2) | zeros(9) }}
{% endfor %}'''
"""
READER = """[[answers]]
builtin = "csv"
name = "{name}"
period_seconds = 1
every_seconds = 86400
keep = "1s"
accepted_with_notice = ["changed"]
{terms}
options = {{ row_columns = "id", result_column = "result" }}
"""


@dataclass(frozen=True)
class Terms:
    """What sets one partner apart. `query` and `rules` are further lines of `destinations.toml`."""

    send: str = "once"
    builder: str = "csv"
    is_proof: bool = True
    manifest: str = WHOLE_FILE
    query: str = ""
    rules: str = 'keep_rows = "1s"'
    # A second destination reads the same folder.
    has_neighbor: bool = False


def waybill(*words: object, ends: tuple[int, ...] = (0,)) -> str:
    command = [str(word) for word in (WAYBILL, *words)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    if done.returncode not in ends:
        raise RuntimeError(f"{' '.join(command)} ended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def decide(*words: object) -> None:
    waybill(*words, "--reason", "the check of plans")


def write_off(job: str) -> None:
    """Confirms the plan, because it may include retried rows."""
    give_up = ("job", "give-up", job, "--rows", "written-off")
    decide(*give_up, "--confirm", json.loads(waybill(*give_up, "--dry-run", "--json"))["plan_code"])


def key_file(keys: Iterable[int]) -> Path:
    Path("keys").write_text("".join(f"{key}\n" for key in keys))
    return Path("keys")


class Partner:
    """A bundle with one destination. Its rows come `size` at a time, and its commands fail unless they have effect."""

    def __init__(self, rig: Rig, source: psycopg.Connection, name: str, terms: Terms, size: int) -> None:
        self.rig, self.source, self.name, self.terms, self.size = rig, source, name, terms, size
        self.folder = (INBOX / name).resolve()
        self.rows = self.jobs = 0
        bundle = Path("partners", name)
        for folder in (bundle, self.folder / "answers"):
            folder.mkdir(parents=True)
        head = MANIFEST.format(name=name, builder=terms.builder, is_proof=str(terms.is_proof).lower())
        (bundle / "partner.toml").write_text(head + terms.manifest)
        own = {"id": uuid.uuid4(), "name": name, "tenant": TENANT, "folder": self.folder}
        query = terms.query.format(half=size // 2)
        neighbor = own | {"id": uuid.uuid4(), "name": f"{name}-neighbor"}
        (bundle / "destinations.toml").write_text(
            "".join(
                DESTINATION.format(**one, url=rig.url(database="source"), send=terms.send, query=query, rules=terms.rules)
                for one in [own, neighbor][: 1 + terms.has_neighbor]
            )
        )

    def add(self, days_ago: int = 0) -> range:
        keys = range(self.rows + 1, self.rows + self.size + 1)
        self.rows += self.size
        self.insert(keys, days_ago)
        return keys

    def insert(self, keys: range, days_ago: int, destination: str | None = None) -> None:
        insert = "INSERT INTO payments SELECT %s, unnest(%s::integer[]), 12.50, now() - %s * interval '1 day'"
        self.source.execute(insert, (destination or self.name, list(keys), days_ago))

    def change(self, keys: range, by: int = 1) -> None:
        update = "UPDATE payments SET amount = amount + %s, changed = now() WHERE destination = %s AND id = ANY (%s)"
        self.source.execute(update, (by, self.name, list(keys)))

    def withdraw(self, keys: range) -> None:
        self.source.execute("DELETE FROM payments WHERE destination = %s AND id = ANY (%s)", (self.name, list(keys)))

    def occupy_next_name(self, ending: str = "") -> None:
        (self.folder / f"{self.name}-{self.jobs + 1}{ending}.csv").write_text("another file")

    def export(self, rows: int | None, status: str = "Completed") -> str:
        """The key of a new job, once it has come to rest with this status and so many rows."""
        self.jobs += 1
        key = f"{self.name}-{self.jobs}"
        waybill("job", "create", "--destination", self.name, "--key", key)
        self.wait_for(key, status)
        taken = "SELECT sum(rows_taken) FROM row_batches JOIN export_jobs AS job ON job.id = job_id"
        if rows is not None and (found := self.rig.sql(f"{taken} WHERE delivery_key = %s", key)) != rows:
            raise RuntimeError(f"{key} has taken {found} rows, and not {rows}")
        return key

    def wait_for(self, key: str, status: str) -> None:
        # `--wait` would add work that depends on the time, because it asks for the job's explanation again and again.
        at_rest = """SELECT CASE WHEN status NOT IN ('Running', 'Delivering') AND (status <> 'Queued' OR %s = 'Queued'
            AND EXISTS (SELECT FROM row_batches WHERE job_id = job.id)) THEN status END
            FROM export_jobs AS job WHERE delivery_key = %s ORDER BY created_at DESC LIMIT 1"""
        until(f"the job {key}", lambda: self.rig.sql(at_rest, status, key), every=0.02)
        if (found := self.rig.sql(at_rest, status, key)) != status:
            raise RuntimeError(f"{key} is {found}, and not {status}: {Path('host.log').read_text()[-2000:]}")

    def answer(self, name: str, results: dict[str, str], is_tied: bool = True) -> str:
        """The id of a new answer, once it is read."""
        Path(name).write_text("id,result\n" + "".join(f"{row},{result}\n" for row, result in results.items()))
        # A host waits for a second before it fetches a file, so most answers are handed in. Both are read alike.
        if is_tied:
            decide("answer", "add", self.name, "--file", name)
        else:
            Path(name).rename(self.folder / "answers" / name)
            waybill("answer", "fetch", self.name)
        read = "SELECT id FROM answers WHERE name LIKE %s AND read_at IS NOT NULL"
        until(f"the answer {name}", lambda: self.rig.sql(read, f"%{name}"), every=0.02)
        answer = self.rig.sql(read, f"%{name}")
        parts = "SELECT sum(named_rows) FROM answer_parts WHERE answer_id = %s AND (job_id IS NOT NULL) = %s"
        if (found := self.rig.sql(parts, answer, is_tied)) != len(results):
            raise RuntimeError(f"{found} of the {len(results)} rows in {name} of {self.name} are tied as expected")
        return str(answer)

    def look_at(self, key: str, keys: range | None = None) -> None:
        """Asks what a person would ask about a job, and about these rows."""
        waybill("job", "explain", key)
        waybill("row", "owed", self.name)
        waybill("status", "--destination", self.name, ends=(0, 4))
        if keys:
            waybill("row", "find", "--destination", self.name, "--keys", key_file(keys[:10_000]))
