"""A run that is divided into pieces, and the statements that add such runs up."""

import json
from itertools import count
from pathlib import Path

from figures import Figures, Plan, Row, median
from formats import edit
from rig import WAYBILL, Rig, emptied_inbox
from servers import Process, distant, run, timed

ROWS = 10
# As many as a worker runs jobs at once by default.
SESSIONS = 8
ORDERS = """SELECT n AS id, (n % 100000 / 100.0)::numeric(12, 2) AS amount
FROM generate_series(:first::integer, :last::integer) AS n"""
LEDGER = 'all_rows = true\nrow_key = ["id"]\nsend = "once"\namount = "amount"\ncurrency = "EUR"'
MEMBER = f'\n[[member]]\nname = "{{key}}.csv"\nquery = "rows"\npieces = {{ rows = {ROWS} }}\n'


def add_partner_with_pieces(rig: Rig, name: str, port: int | None) -> None:
    rig.add(name, ORDERS, port)
    edit(f"partners/{name}/destinations.toml", "all_rows = true", LEDGER)
    manifest = Path(f"partners/{name}/partner.toml")
    manifest.write_text(manifest.read_text().partition("[options]")[0] + MEMBER)


def set_sessions(name: str, sessions: int) -> None:
    edit(f"partners/{name}/destinations.toml", "[destination.rules]", f"[destination.rules]\nsessions = {sessions}")


def deliver_run(rig: Rig, host: Process, name: str, pieces: int, earlier_pieces: int = 0) -> float:
    rig.backlog(host, name, 1, first=ROWS * earlier_pieces + 1, last=ROWS * (earlier_pieces + pieces))
    seconds = rig.drain(host, pieces)
    emptied_inbox(pieces)
    return seconds


def time_statement(name: str, pieces: int, *options: str) -> float:
    command = [WAYBILL, "partner", "statement", name]
    (total,) = json.loads(run(*command, "--json"))["totals"]
    if (total["files"], total["sums"][0]["rows"]) != (pieces, ROWS * pieces):
        raise RuntimeError(f"the statement of {pieces} pieces has the total {total}")
    return timed(*command, *options)


def time_list(name: str, jobs: int, *options: str) -> float:
    return timed(WAYBILL, "job", "list", "--destination", name, "--limit", jobs, *options)


def database_bytes(rig: Rig) -> int:
    return int(rig.sql("SELECT pg_database_size(current_database())"))


def in_parallel(rig: Rig, plan: Plan, jobs: int, name: str) -> dict[str, list[float]]:
    """The seconds for so many pieces and for as many plain jobs, and the milliseconds of processor time for each."""
    earlier = count(0, jobs)

    def used() -> float:
        return 1000 * sum(part.cpu_seconds() for part in (host, rig.postgres, rig.sshd)) / jobs

    def turn() -> dict[str, float]:
        rig.backlog(host, f"{name}-plain", jobs, first=1, last=ROWS)
        at_first, plain, with_plain = used(), rig.drain(host, jobs), used()
        emptied_inbox(jobs)
        pieces = deliver_run(rig, host, f"{name}-pieces", jobs, next(earlier))
        return {"plain": plain, "pieces": pieces, "ms a job": with_plain - at_first, "ms a piece": used() - with_plain}

    with rig.host() as host:
        return plan.turns(turn)


def one_run(rig: Rig, plan: Plan) -> Figures:
    jobs = plan.size(600, 200)
    # Each turn of the last part has a destination of its own, so that its statement has one run. They are all added
    # first, because Waybill asks whether a new destination replaces one that has sent rows to the same folder.
    names = [f"orders{turn}" for turn in range(plan.turn_count)]
    for name in names:
        add_partner_with_pieces(rig, name, rig.ssh_port)
    rig.add("single", ORDERS, rig.ssh_port)
    set_sessions("single", 1)

    with distant(rig.ssh_port, 0.02) as distant_port:
        for name, port in {"near": rig.ssh_port, "far": distant_port}.items():
            rig.add(f"{name}-plain", ORDERS, port)
            add_partner_with_pieces(rig, f"{name}-pieces", port)
            set_sessions(f"{name}-pieces", SESSIONS)
        near, far = in_parallel(rig, plan, jobs, "near"), in_parallel(rig, plan, jobs, "far")
    work, against = f"{jobs} pieces of {ROWS} rows with amounts, `sessions = {SESSIONS}`", f"{jobs} plain jobs"
    yield Row(work, against, "s", near["pieces"], near["plain"])
    yield Row("the processor time for one of those pieces", "one job", "ms", near["ms a piece"], near["ms a job"])
    yield Row("those pieces, 20 ms away", "those jobs", "s", far["pieces"], far["plain"])

    def turn() -> dict[str, float]:
        name, at_first = names.pop(), database_bytes(rig)
        single = rig.deliver(host, "single", jobs, first=1, last=ROWS)
        emptied_inbox(jobs)
        with_plain = database_bytes(rig)
        return {
            "single": single,
            "pieces": deliver_run(rig, host, name, jobs),
            "kB a job": (with_plain - at_first) / jobs / 1000,
            "kB a piece": (database_bytes(rig) - with_plain) / jobs / 1000,
            "statement": 1000 * time_statement(name, jobs),
            "list": 1000 * time_list("single", jobs),
            "statement as JSON": 1000 * time_statement(name, jobs, "--json"),
            "list as JSON": 1000 * time_list("single", jobs, "--json"),
        }

    with rig.host() as host:
        got = plan.turns(turn)
    yield Row("those pieces on loopback, one at a time", "jobs with `sessions = 1`", "s", got["pieces"], got["single"])
    yield Row("the statement of that run", f"listing {jobs} jobs", "ms", got["statement"], got["list"])
    as_json = got["statement as JSON"], got["list as JSON"]
    yield Row("that statement as JSON, with each piece", "that list as JSON", "ms", *as_json)
    yield f"A plain job takes {median(got['kB a job'])} kB of the database, and a piece {median(got['kB a piece'])} kB."


def full_month(rig: Rig, plan: Plan) -> Figures:
    """As many deliveries as a statement may have, beside a twentieth of them."""
    runs, pieces = plan.size((20, 1000), (5, 100))
    for name in ("month", "day"):
        add_partner_with_pieces(rig, name, None)
    with rig.host() as host:
        deliver_run(rig, host, "day", pieces)
        for earlier in range(runs):
            deliver_run(rig, host, "month", pieces, earlier * pieces)
    sizes = {"month": runs * pieces, "day": pieces}
    got = plan.turns(lambda: {name: time_statement(name, size, "--csv") for name, size in sizes.items()})
    yield Row(f"a statement of {runs * pieces:,} deliveries as CSV", f"one of {pieces:,}", "s", got["month"], got["day"])
