"""What it costs to withhold rows that have left."""

from itertools import count
from pathlib import Path

from figures import Figures, Plan, Row
from formats import edit
from large_files import create_contacts
from rig import WAYBILL, Rig, emptied_inbox
from servers import Process, run, timed

# With :changing, one row in a hundred gets a key that it has not had before.
CONTACTS = """SELECT CASE WHEN number % 100 = 0 THEN number + :changing::bigint ELSE number END + :all::bigint AS number,
id, first_name, last_name, email, company, balance, active, born, changed FROM contacts"""
NUMBERS = "SELECT n + :all::bigint AS number, md5(n::text) AS name FROM generate_series(1, :rows::integer) AS n"
STEP = 100_000_000


def add(rig: Rig, name: str, query: str, send: str | None) -> None:
    rig.add(name, query, rig.ssh_port)
    file = Path(f"partners/{name}/destinations.toml")
    rule = f'\nrow_key = ["number"]\nsend = "{send}"' if send else ""
    file.write_text(file.read_text().replace("all_rows = true", f"all_rows = true{rule}"))


def job(rig: Rig, host: Process, name: str, leaving: int, **scope: object) -> float:
    """The seconds that one job takes. It fails unless its file has so many rows."""
    rig.deliver(host, name, 1, **scope)
    emptied_inbox(1)
    if (sent := rig.sql("SELECT row_count FROM export_jobs ORDER BY created_at DESC LIMIT 1")) != leaving:
        raise RuntimeError(f"the job of {name} sent {sent} rows, and not {leaving}")
    return rig.between("Claimed", "Finished")


def time_bare_insert(rig: Rig) -> float:
    """The least that a first export can cost PostgreSQL. The ledger must be empty, and is left so."""
    rig.sql("CHECKPOINT")
    insert = "INSERT INTO row_entries (key, digest, batch_id, position) SELECT id, number, 0, number FROM contacts"
    seconds = timed("psql", rig.url(), "-c", insert)
    rig.sql("TRUNCATE row_entries")
    return seconds


def speed(rig: Rig, plan: Plan) -> Figures:
    rows, fresh = plan.size(1_000_000, 200_000), count(STEP, STEP)
    create_contacts(rig, rows)
    rig.sql("CREATE TABLE other_order AS SELECT * FROM contacts ORDER BY md5(number::text)")
    rig.sql("VACUUM ANALYZE other_order")
    for name, send in {"plain": None, "once": "once", "changes": "changes"}.items():
        add(rig, name, CONTACTS, send)

    def seconds(name: str, leaving: int, changing: int = 0) -> float:
        # So that no job pays for writing out what the one before it has stored.
        rig.sql("CHECKPOINT")
        return job(rig, host, name, leaving, changing=changing, all=0)

    def swap_tables() -> None:
        for old, new in (("contacts", "swapped"), ("other_order", "contacts"), ("swapped", "other_order")):
            rig.sql(f"ALTER TABLE {old} RENAME TO {new}")

    def turn() -> dict[str, float]:
        rig.sql("TRUNCATE row_entries")
        taken = {"plain": seconds("plain", rows), "insert": time_bare_insert(rig)}
        for name in ("once", "changes"):
            taken |= {f"first {name}": seconds(name, rows), name: seconds(name, rows // 100, next(fresh))}
            swap_tables()
            taken[f"shuffled {name}"] = seconds(name, rows // 100, next(fresh))
            swap_tables()
        return taken

    with rig.host() as host:
        taken = plan.turns(turn)
    for name in ("once", "changes"):
        work, plain = f'{rows:,} rows with `send = "{name}"`', taken["plain"]
        yield Row(f"{work}, all new", "the same job without `row_key`", "s", taken[f"first {name}"], plain)
        yield Row(f"{work}, 1 % new", "the same job without `row_key`", "s", taken[name], plain)
        yield Row("the same in another order", "the same job without `row_key`", "s", taken[f"shuffled {name}"], plain)
    yield Row("one `INSERT` of as many rows into the ledger, without a host", "that job", "s", taken["insert"], plain)


def growth(rig: Rig, plan: Plan) -> Figures:
    many, fresh = plan.size(10_000_000, 1_000_000), count(STEP, STEP)
    add(rig, "once", NUMBERS, "once")
    add(rig, "plain", NUMBERS, None)
    # Under another name, the server counts as another account.
    edit("partners/plain/destinations.toml", 'host = "127.0.0.1"', 'host = "localhost"')
    with rig.host():
        pass  # The hosts that are measured compile nothing.

    def small() -> list[float]:
        """A job of a hundred new rows, as a multiple of a job without a key that runs beside it."""
        rig.sql("CHECKPOINT")
        with rig.host() as host:

            def least(name: str) -> float:
                return min(job(rig, host, name, 100, rows=100, all=next(fresh)) for _ in range(3))

            return plan.turns(lambda: {"ratio": least("once") / least("plain")})["ratio"]

    def peak(rows: int) -> list[float]:
        with rig.host() as host:
            job(rig, host, "once", rows, rows=rows, all=next(fresh))
            return [host.peak_mib()]

    before, at_a_tenth, at_all = small(), peak(many // 10), peak(many)
    yield Row(f"the host's peak memory, recording {many:,} rows", "a tenth of them", "MiB", at_all, at_a_tenth)
    yield Row(f"a job of 100 rows with {many:,} in the ledger", "an empty ledger", "plain jobs", small(), before)
    each = rig.sql("SELECT pg_total_relation_size('row_entries') / count(*) FROM row_entries")
    yield f"A row in the ledger takes {each} bytes of the database, with its indexes."


def balance(rig: Rig, plan: Plan) -> Figures:
    rows = plan.size(1_000_000, 200_000)
    create_contacts(rig, rows)
    recent = " WHERE :delivered_until::timestamptz < now() - interval '1 day'"
    add(rig, "all", CONTACTS, "once")
    add(rig, "half", CONTACTS, "once")
    add(rig, "plain", CONTACTS, None)
    for name, condition in {"all": "", "half": " AND number % 2 = 0"}.items():
        file = Path(f"partners/{name}/destinations.toml")
        file.write_text(file.read_text().replace("FROM contacts", f"FROM contacts{recent}{condition}"))
    remote = (
        "env",
        "-uWAYBILL_AS",
        f"WAYBILL_SERVER=http://127.0.0.1:{rig.api_port}",
        f"WAYBILL_TOKEN={rig.token}",
        WAYBILL,
    )

    def turn() -> dict[str, float]:
        rig.sql("TRUNCATE row_entries, row_batches CASCADE")
        rig.sql("CHECKPOINT")
        export = job(rig, host, "plain", rows, changing=0, all=0)
        job(rig, host, "all", rows, changing=0, all=0)
        rig.sql("CHECKPOINT")
        return {"export": export, "balance": timed(*remote, "partner", "balance", "all")}

    def peak(name: str, delivered: int) -> list[float]:
        with rig.host() as fresh:
            if f"{delivered:,} delivered" not in (said := run(*remote, "partner", "balance", name)):
                raise RuntimeError(said)
            return [fresh.peak_mib()]

    with rig.host() as host:
        taken = plan.turns(turn)
        job(rig, host, "half", rows // 2, changing=0, all=0)
    work = f"a balance of {rows:,} delivered rows"
    yield Row(work, "their export without `row_key`", "s", taken["balance"], taken["export"])
    yield Row("the host's peak memory in it", "half of the rows", "MiB", peak("all", rows), peak("half", rows // 2))
