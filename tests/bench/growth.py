"""The frequent statements in databases of different sizes."""

import sys
from collections import Counter

from psycopg.sql import quote

from figures import Figures, Panel, Plan, Plot, Row
from rig import WAYBILL, Rig
from servers import ROOT, run
from statements import pgbench, statement

# Five turns of so many use up the queue of the smallest database.
RUNS = 198
EXPIRED = """
UPDATE export_jobs SET status = 'Running', attempt_id = id, claimed_by = 'gone', lease_expires_at = 'epoch' WHERE id = job(10);
VACUUM;"""


def scripts(tenant: str, destination: str, size: int) -> dict[str, tuple[str, str]]:
    """Each with the login that runs it. `:done` counts the runs, over all turns."""
    listed = [tenant, "'{}'", "'{}'", *["NULL"] * 4, 50, "NULL", "NULL"]
    searched = ["'000000007'", "'000000007'", "NULL", "NULL", True]
    any_state = ["NULL", "'{}'", "'{Completed}'"]
    claim = statement("claim", "job(:n)", "job(:n)", 1, "'me'", 60, "'{}'", "job(:n)")
    return {
        "receive a wake-up": ("worker", statement("receive_wakeups", "'me'", "job(0)", f"ARRAY[{destination}]", 8, 30)),
        "claim the oldest": ("worker", f"\\set done :done + 1\n\\set n 10 * (:done + 1)\n{claim}"),
        "claim at random": ("worker", f"\\set n 10 * random(2, {size // 10})\n{claim}"),
        "sweep": ("recovery", statement("sweep", 1800, 500, True)),
        "recovery's scan": ("recovery", statement("find_expired", "NULL", "job(0)", 100)),
        "list 50 jobs": ("api", statement("list_jobs", *listed, *["NULL"] * 4, False, *any_state)),
        "search": ("api", statement("list_jobs", *listed, *searched, *any_state)),
    }


def jobs(rig: Rig, plan: Plan) -> Figures:
    sizes = plan.size([10_000, 1_000_000, 10_000_000], [10_000, 100_000])
    rig.add("local", "SELECT 1 AS one")
    with rig.host():
        columns = ("tenant_id", "id", "destinations::text")
        tenant, destination, row = (quote(rig.sql(f"SELECT {column} FROM destinations")) for column in columns)
    filling = f"INSERT INTO destinations SELECT ({row}::destinations).*;\n"
    filling += (ROOT / "tests/suite/store/large.sql").read_text() + EXPIRED
    for size in sizes:
        print(f"  making {size:,} jobs", file=sys.stderr)
        rig.sql(f"CREATE DATABASE of{size}")
        run(WAYBILL, "migrate", "--admin-url", rig.url(database=f"of{size}"))
        run("psql", "-qvON_ERROR_STOP=1", f"-vjobs={size}", rig.url(database=f"of{size}"), feed=filling)
    rig.sql("CHECKPOINT")
    of_size = {size: scripts(tenant, destination, size) for size in sizes}
    names = list(of_size[sizes[0]])
    done: Counter[tuple[str, int]] = Counter()

    def milliseconds(name: str, size: int) -> float:
        login, script = of_size[size][name]
        url = rig.url(f"waybill_{login}", f"of{size}")
        done[name, size] += RUNS
        return 1000 / pgbench(url, f"BEGIN;\n{script}ROLLBACK;", 1, RUNS, f"-Ddone={done[name, size] - RUNS}")

    got = plan.turns(lambda: {f"{name} {size}": milliseconds(name, size) for name in names for size in sizes})
    for name in names:
        large, small = got[f"{name} {sizes[-1]}"], got[f"{name} {sizes[0]}"]
        yield Row(f"{name}, {sizes[-1]:,} jobs", f"at {sizes[0]:,}", "ms", large, small)
    yield Plot([Panel(f"{name}, ms", "jobs", {size: got[f"{name} {size}"] for size in sizes}) for name in names])
