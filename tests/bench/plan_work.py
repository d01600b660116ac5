"""The work that PostgreSQL counts for each statement, and the SQL that a run has not reached."""

import re
from collections import Counter
from functools import cache
from typing import NamedTuple

from rig import Rig
from servers import ROOT

SETTINGS = {
    "session_preload_libraries": "auto_explain",
    "auto_explain.log_nested_statements": "on",
    "auto_explain.log_analyze": "on",
    "auto_explain.log_buffers": "on",
    "auto_explain.log_timing": "off",
    "track_functions": "all",
}
# Plans are logged as text, because JSON is several times as long.
ENTRY = " ms  plan:\n\tQuery Text: "
NODE = re.compile(r"(?:\(actual rows=([\d.]+) loops=(\d+)\)|\(never executed\))\n")
REMOVED = re.compile(r"Rows Removed by [\w ]+: (\d+)")
PAGES = re.compile(r"Buffers: shared(?: hit=(\d+))?(?: read=(\d+))?")
# The context of a nested statement repeats its text, and then names its function.
CALLER = re.compile(r'(?:\t|CONTEXT:  )(?:PL/pg)?SQL function "?(?:public\.)?(\w+)')
MARK = "a step of the check of plans ends"
NEXT_MESSAGE = re.compile(r"\n(?!\t)")
# The tables that have a line for each row of a file or an answer.
LARGE_TABLE = re.compile(
    r"(?:row_entries|owed_rows|row_amounts|row_labels|row_search_terms|answer_rows|answer_notices"
    r"|(?<=[ .])(?:withdrawn|changed|reread)_rows)"
)
SOURCES = (
    "answers/*.sql",
    "ledger/*.sql",
    "pieces/*.sql",
    "restores/journal_entries.sql",
    "retention/answers.sql",
    "retention/rows.sql",
    "rows/*.sql",
    "sets/pieces.sql",
    "triggers/amounts.sql",
    "triggers/contradictions.sql",
    "verdicts/*.sql",
)


class Statement(NamedTuple):
    function: str
    text: str


def work_of(plan: str) -> int:
    """Each start of a node, each row that it returns or removes, and each page of an index scan count as one."""
    work, pieces = 0, NODE.split(plan)
    for before, rows, loops, details in zip(pieces[:-1:3], pieces[1::3], pieces[2::3], pieces[3::3], strict=True):
        if loops:
            node = before.rpartition("\n")[2]
            is_large = LARGE_TABLE.search(node)
            # The scenario has so few jobs and batches that it is right to read all of them in place of an index.
            removed = sum(map(int, REMOVED.findall(details))) if is_large or "Seq Scan" not in node else 0
            work += int((1 + float(rows) + removed) * int(loops))
            # Only its pages show what an index scan passes over. With a filter, they may be those of a function in it.
            if is_large and "Index " in node and "Filter: " not in details and (pages := PAGES.search(details)):
                work += sum(map(int, pages.groups("0")))
    return work


class Work:
    """What was logged during one step."""

    def __init__(self, log: str) -> None:
        self.total: Counter[Statement] = Counter()
        self.calls: Counter[Statement] = Counter()
        self.heaviest: dict[Statement, tuple[int, str]] = {}
        for entry in log.split(ENTRY)[1:]:
            explained, rest = NEXT_MESSAGE.split(entry, 1)
            start = explained.rindex("\n", 0, explained.index("  (cost="))
            caller = CALLER.search(rest) if " CONTEXT:  " in rest.partition("\n")[0] else None
            statement = Statement(caller[1] if caller else "", explained[:start].replace("\n\t", "\n"))
            plan = f"{explained[start:]}\n"
            work = work_of(plan)
            self.total[statement] += work
            self.calls[statement] += 1
            if work >= self.heaviest.get(statement, (0,))[0]:
                self.heaviest[statement] = work, plan


class Meter:
    """Counts the work of the sessions that begin after it."""

    def __init__(self, rig: Rig) -> None:
        for name, value in SETTINGS.items():
            rig.sql(f"ALTER DATABASE postgres SET {name} = '{value}'")
        self.rig, self.log = rig, rig.stack.enter_context(rig.postgres.log.open(errors="replace"))

    def start(self) -> None:
        """The sessions keep their cached plans."""
        for statement in ("LOAD 'auto_explain'", "SET auto_explain.log_min_duration = -1"):
            self.rig.sql(statement)
        self.rig.sql("ALTER SYSTEM SET auto_explain.log_min_duration = 0")
        self.rig.sql("SELECT pg_reload_conf()")

    def read(self) -> Work:
        """The work since the last reading."""
        # The server writes each message at once, so none before this one is incomplete.
        self.rig.sql(f"DO $$ BEGIN RAISE LOG '{MARK}'; END $$")
        return Work(self.log.read().rpartition(f"LOG:  {MARK}")[0])


def called_functions(rig: Rig) -> set[str]:
    """A session reports its calls at the latest when it ends."""
    return set(rig.sql("SELECT ARRAY(SELECT funcname::text FROM pg_stat_user_functions WHERE calls > 0)"))


@cache
def definitions() -> dict[str, str]:
    text = "".join(file.read_text() for pattern in SOURCES for file in sorted((ROOT / "sql").glob(pattern)))
    return dict(re.findall(r"(?ms)^CREATE FUNCTION (\w+)(.*?)(?=^COMMENT ON |^CREATE |\Z)", text))


def is_about_rows(statement: Statement) -> bool:
    mentioned = {statement.function, *re.findall(r"(\w+)\(", statement.text)}
    return bool(mentioned & definitions().keys() or LARGE_TABLE.search(statement.text))


def unreached(called: set[str], statements: set[Statement]) -> dict[str, list[str]]:
    """The functions that have not run, and those in which some lines about a large table have not, with those lines."""
    defined = definitions()
    texts = "\n".join(statement.text for statement in statements)
    # PostgreSQL counts no calls of a function that it has inlined, so a mention in what has run stands for a call.
    plain = {name for name, text in defined.items() if "LANGUAGE sql" in text}
    reached = called & plain
    while more := {name for name in plain - reached if re.search(rf"\b{name}\(", texts)}:
        reached |= more
        texts += "".join(defined[name] for name in more)
    missing: dict[str, list[str]] = {name: [] for name in defined.keys() - called - reached}
    for name in (defined.keys() & called) - plain:
        own = "\n".join(statement.text for statement in statements if statement.function == name)
        body = defined[name].partition("BEGIN\n")[2]
        uses = re.findall(rf"(?m)^(?! *--).*?({LARGE_TABLE.pattern}.*?)(?:;| THEN$| LOOP$| INTO |$)", body)
        if lines := [use for use in uses if use not in own]:
            missing[name] = lines
    return missing
