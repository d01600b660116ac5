"""Turns the output of `pg_dump --schema-only --no-owner` into schema.sql. tests/prepare.sh runs it as a filter.

pg_dump sorts by kind of object. This script puts everything about one table or type together, turns COMMENT
statements into comments above their subject, and merges grants. It leaves out functions, views and triggers, whose
sources are in sql/. It fails on a statement that it cannot place.
"""

import re
import sys
import textwrap
from collections import defaultdict
from dataclasses import dataclass, field

HEAD = """\
-- The tables and types that the files in migrations/ lead to. Functions, views and triggers are in sql/.
--
-- `make prepare` generates this file. To change a table, write a migration, and run that command.
-- The file is for reading. Only `waybill migrate` sets a database up, and it also inserts the rows of the `allowed_*` tables.
"""

ENTRY = re.compile(r"^--\n-- Name: (.*); Type: (.*); Schema: .*\n--\n", re.MULTILINE)
# pg_dump quotes a column's name if it is a keyword, such as "position".
COMMENT = re.compile(r"""COMMENT ON (?:COLUMN \S+\."?(\w+)"?|.*?) IS '(.*)';""", re.DOTALL)
GRANT = re.compile(r"GRANT (\S+) ON (TABLE|FUNCTION) .* TO (\w+);")
DEFAULT_SEQUENCE = re.compile(r" \(\s+SEQUENCE NAME \S+\s+START WITH 1\s+INCREMENT BY 1\s+NO MINVALUE\s+NO MAXVALUE\s+CACHE 1\s+\)")
WRITTEN_KINDS = ["TABLE", "TYPE"]
KINDS = [*WRITTEN_KINDS, "VIEW", "FUNCTION"]


@dataclass
class Subject:
    """A table, view, type or function, with everything that belongs to it."""

    kind: str
    definition: str
    # By column. The subject's own comment has the key None.
    comments: dict[str | None, str] = field(default_factory=dict)
    statements: list[str] = field(default_factory=list)
    # For each role, its privileges with their columns.
    grants: dict[str, dict[str, list[str]]] = field(default_factory=lambda: defaultdict(lambda: defaultdict(list)))


def read(dump: str) -> dict[str, Subject]:
    _, *parts = ENTRY.split(dump.partition("--\n-- PostgreSQL database dump complete")[0])
    subjects: dict[str, Subject] = {}
    for title, kind, text in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        text = text.strip()
        if kind in KINDS:
            name = title.partition("(")[0]
            if name in subjects:
                sys.exit(f"write_schema.py: two objects are called {name}")
            subjects[name] = Subject(kind, text)
        elif "TRIGGER" not in (kind, title.split()[0]):
            add(subjects[re.findall(r"public\.(\w+)", text)[0]], kind, text)
    return subjects


def add(subject: Subject, kind: str, text: str) -> None:
    if kind == "COMMENT" and (comment := COMMENT.fullmatch(text)):
        subject.comments[comment[1]] = comment[2].replace("''", "'")
    elif kind == "ACL":
        for line in text.splitlines():
            if grant := GRANT.fullmatch(line):
                for privilege, column in re.findall(r"(\w+)(?:\((.*?)\))?", grant[1]):
                    subject.grants[grant[3]][privilege] += [column] if column else []
            else:
                subject.statements.append(line)
    elif kind == "SEQUENCE":
        subject.statements.append(DEFAULT_SEQUENCE.sub("", text))
    else:
        subject.statements.append(re.sub(r"^ALTER TABLE (?:ONLY )?(\S+)\s+", r"ALTER TABLE \1 ", text))


def wrap(text: str, first: str, later: str) -> list[str]:
    return textwrap.wrap(text, 120, initial_indent=first, subsequent_indent=later, break_long_words=False, break_on_hyphens=False)


def write(name: str, subject: Subject) -> str:
    lines = wrap(subject.comments.pop(None, ""), "-- ", "-- ")
    for line in subject.definition.splitlines():
        if column := re.match(r'    "?(\w+)', line):
            lines += wrap(subject.comments.pop(column[1], ""), "    -- ", "    -- ")
        lines.append(line.replace("public.", ""))
    if subject.comments:
        sys.exit(f"write_schema.py: {name} has comments without a place: {subject.comments}")
    lines += [statement.replace("public.", "") for statement in subject.statements]
    roles = defaultdict(list)
    for role, privileges in sorted(subject.grants.items()):
        for privilege, columns in privileges.items():
            roles[f"{privilege} ({', '.join(columns)})" if columns else privilege].append(role)
    for privilege, holders in sorted(roles.items()):
        lines += wrap(f"GRANT {privilege} ON {name} TO {', '.join(holders)};", "", "    ")
    return "\n".join(lines) + "\n"


def main() -> None:
    subjects = sorted(read(sys.stdin.read()).items(), key=lambda item: (KINDS.index(item[1].kind), item[0]))
    sys.stdout.write("\n".join([HEAD, *(write(name, subject) for name, subject in subjects if subject.kind in WRITTEN_KINDS)]))


if __name__ == "__main__":
    main()
