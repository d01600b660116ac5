"""Fails if the work of a statement about rows or answers grows clearly faster than the number of rows.

It runs one scenario at a size and at ten times that, and compares the work that PostgreSQL has counted for each
statement in its heaviest step. It does so in three installations, which differ in their statistics:

    none    No table is ever analysed.
    fresh   All tables are analysed before each step.
    stale   They are analysed while they are empty, and the host keeps the generic plans that it made for a few rows.
"""

import argparse
import os
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from itertools import chain
from typing import NamedTuple

import psycopg

from plan_partners import PAYMENTS, Partner, waybill
from plan_scenario import STORIES
from plan_work import Meter, Statement, Work, called_functions, is_about_rows, unreached
from rig import WAYBILL, Rig, new_rig
from servers import free_port, run, started, until

STATISTICS = ("none", "fresh", "stale")
FEW_ROWS = 8
# For ten times the rows, linear work grows 10 times and quadratic work 100 times.
MOST_GROWTH = 25
# Up to this work for each row, a statement passes. It may just have taken another path or plan at the smaller size.
FLOOR = 25
# Duties that run by the clock add work that depends on the machine's speed, so they run as seldom as they can.
HOST = """http = {{ listen = "127.0.0.1:{port}", requests_per_second = 100000, corrections = true }}
watcher = {{ every_seconds = 3600, checks_every_seconds = 3600 }}
sweeper.every_seconds = 3600
reconciler = {{ every_seconds = 1, first_wait_seconds = 3600 }}
"""
# The functions that the scenario need not reach, or not wholly, by the reason.
EXEMPT = {
    "They run only after a restore.": "compare_with_earlier_files journaled_rows",
    "They are about the results of an API, and read no rows.": """add_result await_unread_results keep_reply_fields
        commit_replies next_awaited_result find_or_add_api_part result_name add_result_for_file answer_for_result
        reason_of_refused_result add_failed_import""",
    "They follow a change of a partner's settings, and read no rows.": """index_earlier_identifiers answer_ledger_question
        start_new_ledger confirm_ledgers require_ledger_confirmation has_sent_rows ledger_to_resume share_ledger_question
        take_over_ledger""",
    "They are about unreadable, packed or ambiguous answers as a whole.": """delivery_with_identifier dismiss_replaced_answers
        end_report has_unknown_age replace_unreadable_answer dismiss_incomplete_answer report_lost_download""",
    "Its only statement that is not reached removes a receipt without rows.": "contest",
    "They mask the names of some jobs, and read no rows.": "piece_masks mask_piece_value",
    "It looks one row up by its key.": "batch_of_sent_row",
    "It looks up the keys of one chunk, which the benchmark `keys` times.": "rows_to_offer",
    "It reads the last entry of an index.": "rows_changed_at",
    "It lists the rows of a wholly refused file once.": "record_differences",
    "They are about jobs and batches, and not their rows.": """abandon_skip claim_balance record_full_balance
        delivered_periods mark_unbalanced start_of_owed_periods guard_partly_accepted
        note_dropped_rows note_earlier_files note_latest_creation has_new_ledger rewind_watermark
        note_first_rows confirm_new_ledger confirm_ledgers_by_job was_started_by_schedule
        is_numbered_differently admit_build""",
}

Steps = dict[str, Work]


class Run(NamedTuple):
    small: Steps
    large: Steps
    called: set[str]

    def statements(self) -> set[Statement]:
        return {statement for work in self.large.values() for statement in work.total}


def analyse(rig: Rig) -> None:
    tables = rig.sql("SELECT string_agg(relid::regclass::text, ', ') FROM pg_stat_user_tables")
    rig.sql(f"ANALYZE {tables}")


def tell(partners: dict[str, Partner], statistics: str) -> Iterator[str]:
    for place, (name, partner) in enumerate(partners.items(), 1):
        print(f"{statistics}: story {place} of {len(partners)} with {partner.size:,} rows: {name}", file=sys.stderr)
        yield from (f"{name}: {step}" for step in STORIES[name][0](partner))


def upkeep(rig: Rig) -> Iterator[str]:
    yield "the doctor, and a host that watches and sweeps as it starts"
    waybill("doctor", ends=(0, 4))
    # Everything is then older than the partners keep it.
    time.sleep(2)
    with started("sweeper", "the bundle is served", "env", "-uWAYBILL_SERVER", WAYBILL, "serve"):
        pass
    yield "a purge"
    for options in (["--dry-run"], []):
        run("env", "-uWAYBILL_SERVER", WAYBILL, "purge", "--admin-url", rig.url(), *options)


def measure(rig: Rig, meter: Meter, partners: dict[str, Partner], statistics: str) -> Steps:
    scenario, steps = chain(tell(partners, statistics), upkeep(rig)), {}
    busy = "SELECT true FROM pg_stat_activity WHERE state = 'active' AND usename LIKE 'waybill%'"
    step = next(scenario, None)
    while step:
        if statistics == "fresh":
            analyse(rig)
        following = next(scenario, None)
        until("the host to rest", lambda: not rig.sql(busy), every=0.02)
        steps[step], step = meter.read(), following
    return steps


def run_scenario(statistics: str, size: int, stories: list[str], cache: str) -> Run:
    with new_rig() as rig:
        os.environ["XDG_CACHE_HOME"] = cache
        for setting in ("autovacuum", "fsync"):
            rig.sql(f"ALTER SYSTEM SET {setting} = off")
        rig.sql("SELECT pg_reload_conf()")
        rig.sql("CREATE DATABASE source")
        source = rig.stack.enter_context(psycopg.connect(rig.url(database="source"), autocommit=True))
        source.execute(PAYMENTS)

        def partners(rows: int) -> dict[str, Partner]:
            return {name: Partner(rig, source, f"{name}-{rows}", STORIES[name][1], rows) for name in stories}

        few, small, large = {}, partners(size), partners(10 * size)
        if statistics == "stale":
            few = partners(FEW_ROWS)
            analyse(rig)
            rig.sql("ALTER DATABASE postgres SET plan_cache_mode = force_generic_plan")
        meter, port = Meter(rig), free_port()
        with rig.host(HOST.format(port=port)) as host:
            host.wait_for("listening on")
            # The commands go through the host, whose connections last.
            os.environ.update(WAYBILL_SERVER=f"http://127.0.0.1:{port}", WAYBILL_TOKEN=rig.token)
            del os.environ["WAYBILL_AS"]
            list(tell(few, statistics))
            meter.start()
            steps = measure(rig, meter, small, statistics), measure(rig, meter, large, statistics)
        return Run(*steps, called_functions(rig))


def grows_linearly(statistics: str, size: int, one: Run) -> bool:
    """Prints each statement that has grown too much, with its heaviest plan."""
    judged, grown = sorted(filter(is_about_rows, one.statements())), 0
    for statement in judged:
        # The heaviest steps need not be the same, because some of the host's duties run in whichever step is under way.
        before = max(work.total[statement] for work in one.small.values())
        after, step = max((work.total[statement], step) for step, work in one.large.items())
        if after > max(MOST_GROWTH * before, FLOOR * 10 * size):
            grown += 1
            work = one.large[step]
            print(f"FAILED with the statistics `{statistics}`: {statement.function or 'a statement of the host'}")
            print(f"Its work grew from {before:,} to {after:,}, in {work.calls[statement]:,} calls of '{step}'.")
            print(f"    {statement.text.strip()}\n{work.heaviest[statement][1]}")
    print(f"{statistics}: {grown} of {len(judged)} statements grow too fast.")
    return not grown


def covers_all(runs: list[Run]) -> bool:
    statements = {statement for one in runs for statement in one.statements()}
    missing = unreached({name for one in runs for name in one.called}, statements)
    for reason, names in EXEMPT.items():
        if exempt := [name for name in names.split() if missing.pop(name, None) is not None]:
            print(f"Not reached, or not wholly: {', '.join(exempt)}. {reason}")
    for name, lines in sorted(missing.items()):
        places = "".join(f"\n    {line}" for line in lines)
        print(f"FAILED: {name} was not reached. Add a step to plan_scenario.py, or a reason to EXEMPT.{places}")
    return not missing


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=110, help="the smaller size (default: %(default)s)")
    parser.add_argument("--statistics", nargs="+", choices=STATISTICS, default=STATISTICS)
    parser.add_argument("--stories", nargs="+", choices=STORIES, default=list(STORIES), help="only these parts")
    asked = parser.parse_args()
    if asked.rows < 40:
        parser.error("--rows must be at least 40")
    # So that the servers are stopped and their files removed.
    for stop in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(stop, lambda number, _: sys.exit(128 + number))
    # Much of a run is spent waiting for the host's next poll, so the installations run side by side.
    with tempfile.TemporaryDirectory(prefix="waybill-plugins-") as cache, ProcessPoolExecutor(len(STATISTICS)) as pool:
        scenario = partial(run_scenario, size=asked.rows, stories=asked.stories, cache=cache)
        runs = dict(zip(asked.statistics, pool.map(scenario, asked.statistics), strict=True))
    passed = [grows_linearly(statistics, asked.rows, one) for statistics, one in runs.items()]
    if set(asked.stories) == STORIES.keys():
        passed.append(covers_all(list(runs.values())))
    sys.exit(0 if all(passed) else 1)


if __name__ == "__main__":
    main()
