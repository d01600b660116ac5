"""Compares the source files in sql/ with a migrated database.

    sql_sources.py check           fails if sql/ breaks the layers of ARCHITECTURE.md, or has a line that is too long
    sql_sources.py discard         removes the unreleased generated migration, and fails if a released migration was edited
    sql_sources.py migration URL   writes what differs as the last migration, and applies it
    sql_sources.py apply URL       only applies what differs; the tests do this to their template

PostgreSQL is the judge of what differs. All sources are run in a transaction that is rolled back, and the catalog is compared
before and after. So the layout of the files, and comments outside a body, never cause a migration.
"""

import json
import re
import subprocess
import sys
from dataclasses import dataclass
from graphlib import TopologicalSorter
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
MIGRATIONS = REPOSITORY / "migrations"
# The last migration of the latest release. Migrations up to this one never change.
RELEASED_SCHEMA = 121
# Whether hosts of the latest release may keep running on the new schema.
IS_ROLLING_UPGRADE = False
# A generated migration is recognized by this line.
HEAD = "-- `make prepare` generated this migration from sql/. Edit the files there.\n"
# A quoted body may call a function that is created later. tests/prepare.sh checks them once all exist.
UNCHECKED = "SET LOCAL check_function_bodies = off;\n"
MAX_COLUMNS = 120
# The head of the table in ARCHITECTURE.md that orders the folders.
LAYERS = "| layer | folders, highest first | subject |\n"

TOKEN = re.compile(r"--[^\n]*|'[^']*'|(\$\w*\$).*?\1|BEGIN ATOMIC.*?^END|;", re.DOTALL | re.MULTILINE)
LEADING_COMMENTS = re.compile(r"\A(?:\s|--[^\n]*)*")
CREATE = re.compile(r"CREATE (?:(FUNCTION|VIEW) (\w+)|(?:CONSTRAINT )?TRIGGER (\w+)\s.*?\bON (\w+))", re.DOTALL)
PARAMETERS = re.compile(r"CREATE FUNCTION \w+\(((?:[^()]|\([^()]*\))*)\)")
# The signature, name and input parameters of each function.
INPUTS = """
SELECT jsonb_agg(jsonb_build_array(oid::regprocedure, proname, ARRAY(
    SELECT name FROM unnest(proargnames, proargmodes) AS parameter (name, mode) WHERE coalesce(mode, 'i') IN ('i', 'b', 'v'))))
FROM pg_proc WHERE pronamespace = 'public'::regnamespace;
"""

# Each object as `DROP` names it, with the transaction that last defined it, its text and its privileges.
OBJECTS = """
CREATE TEMPORARY VIEW objects AS
SELECT 'FUNCTION ' || oid::regprocedure AS name, xmin::text AS defined_by, coalesce(proacl, acldefault('f', proowner)) AS acl,
       proowner AS owner, concat(pg_get_functiondef(oid), obj_description(oid, 'pg_proc')) AS text
FROM pg_proc WHERE pronamespace = 'public'::regnamespace
UNION ALL
SELECT 'VIEW ' || relname, rule.xmin::text, relacl, relowner,
       concat(pg_get_viewdef(ev_class), reloptions, ARRAY(SELECT description FROM pg_description WHERE objoid = ev_class ORDER BY objsubid))
FROM pg_class JOIN pg_rewrite AS rule ON ev_class = pg_class.oid WHERE relnamespace = 'public'::regnamespace
UNION ALL
SELECT format('TRIGGER %s ON %s', tgname, tgrelid::regclass), xmin::text, NULL, NULL,
       concat(pg_get_triggerdef(oid), obj_description(oid, 'pg_trigger'))
FROM pg_trigger WHERE NOT tgisinternal;
"""
SNAPSHOT = """
SELECT jsonb_object_agg(name, jsonb_build_object('defined_by', defined_by, 'text', text, 'grants', ARRAY(
    SELECT ARRAY[privilege_type, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END]
    FROM aclexplode(acl) WHERE grantee <> owner ORDER BY 1)))
FROM objects;
"""


@dataclass
class Source:
    """The statement that creates a function, view or trigger, with the comments and grants that follow it."""

    # Such as "FUNCTION wake_job" or "TRIGGER place ON looks".
    name: str
    file: Path
    statements: list[str]

    def replacing(self) -> str:
        text = "\n".join(self.statements) + "\n"
        if text.startswith("CREATE CONSTRAINT"):
            return f"DROP {self.name.replace(' ', ' IF EXISTS ', 1)};\n{text}"
        return text.replace("CREATE", "CREATE OR REPLACE", 1)

    def inputs(self) -> list[str]:
        """Returns the names of a function's input parameters."""
        head = PARAMETERS.match(re.sub(r"--[^\n]*|'[^']*'", "", self.statements[0]))
        parameters = re.sub(r"\([^()]*\)", "", head[1] if head else "").split(",")
        words = [parameter.split() for parameter in parameters if parameter.strip()]
        return [next(word for word in each if word not in ("IN", "INOUT", "VARIADIC")) for each in words if each[0] != "OUT"]


@dataclass
class Stored:
    """An object as the catalog has it."""

    defined_by: str
    text: str
    grants: list[list[str]]


def statements(file: Path) -> list[str]:
    text = file.read_text(encoding="utf-8-sig")
    ends = [token.end() for token in TOKEN.finditer(text) if token[0] == ";"]
    *found, rest = (LEADING_COMMENTS.sub("", text[start:end]) for start, end in zip([0, *ends], [*ends, None], strict=True))
    if rest:
        sys.exit(f"{file}: the last statement has no semicolon")
    return found


def names_in(code: str) -> set[str]:
    """Returns each word as the name of the source that it would refer to."""
    return {f"{'FUNCTION' if call else 'VIEW'} {word}" for word, call in re.findall(r"(\w+)(\()?", code)}


def read_sources() -> list[Source]:
    """Returns all sources, each after those that PostgreSQL needs in order to create it."""
    sources: dict[str, Source] = {}
    for file in sorted((REPOSITORY / "sql").rglob("*.sql")):
        source = None
        for statement in statements(file):
            if created := CREATE.match(statement):
                name = f"{created[1]} {created[2]}" if created[1] else f"TRIGGER {created[3]} ON {created[4]}"
                if name in sources:
                    sys.exit(f"{file}: {name} is also defined in {sources[name].file}")
                source = sources[name] = Source(name, file, [statement])
                # PostgreSQL lets every role call a new function. `ALTER DEFAULT PRIVILEGES` cannot replace this statement:
                # it would also affect the functions that the database's owner creates for other purposes.
                if created[1] == "FUNCTION":
                    source.statements.append(f"REVOKE ALL ON {name} FROM PUBLIC;")
            elif source and re.match(rf"(COMMENT|GRANT \w+) ON (\w+ )?{source.name.split()[1]}\b", statement):
                source.statements.append(statement)
            else:
                sys.exit(
                    f"{file}: this statement does not belong here: {statement.splitlines()[0]}\n"
                    "A source file has CREATE FUNCTION, CREATE VIEW and CREATE TRIGGER, without OR REPLACE, each followed by "
                    "its own COMMENT and GRANT. Anything else belongs in a written migration."
                )
    needs = {}
    for name, source in sources.items():
        unquoted = TOKEN.sub(lambda token: token[0] if token[0].startswith("BEGIN") else " ", source.statements[0])
        needs[name] = sorted(names_in(unquoted) & sources.keys() - {name})
    return [sources[name] for name in TopologicalSorter(needs).static_order()]


def layer_errors() -> list[str]:
    table = (REPOSITORY / "ARCHITECTURE.md").read_text().partition(LAYERS)[2].partition("\n\n")[0]
    order = [REPOSITORY / "sql" / name for name in re.findall(r"`sql/(\w+)/`", table)]
    sources = {source.name: source for source in read_sources()}
    folders = {source.file.parent for source in sources.values()}
    errors = [f"{folder}: list it once in the layers of ARCHITECTURE.md" for folder in folders if order.count(folder) != 1]
    errors += [f"{folder}: ARCHITECTURE.md lists it, but it has no sources" for folder in order if folder not in folders]
    if errors:
        return sorted(errors)
    for caller in sources.values():
        code = re.sub(r"--[^\n]*|'[^']*'", " ", caller.statements[0])
        for name in names_in(code) & sources.keys():
            folder = sources[name].file.parent
            if order.index(folder) < order.index(caller.file.parent):
                errors.append(f"{caller.file}: {caller.name} uses {name}, but {folder.name}/ is higher in ARCHITECTURE.md")
    return sorted(errors)


def long_lines() -> list[str]:
    return [
        f"{file}:{number}: the line has more than {MAX_COLUMNS} columns"
        for file in sorted((REPOSITORY / "sql").rglob("*.sql"))
        for number, line in enumerate(file.read_text(encoding="utf-8-sig").splitlines(), 1)
        if len(line) > MAX_COLUMNS
    ]


def run(url: str, script: str, end: str) -> list[str]:
    """Runs the script in one transaction, as the owner of the tables. Returns the lines that it prints."""
    begin = """BEGIN; SET LOCAL client_min_messages = warning;
        SELECT set_config('role', tableowner, true) FROM pg_tables WHERE tablename = 'export_jobs' \\gset\n"""
    psql = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", url]
    ran = subprocess.run(psql, input=f"{begin}{script}{end};\n", capture_output=True, text=True, check=False)
    lines = ran.stdout.splitlines()
    if ran.returncode != 0:
        sys.exit("\n".join([*[line for line in lines if line.startswith("In ")][-1:], ran.stderr]))
    return lines


def set_aside(url: str, sources: list[Source]) -> str:
    """Renames the functions whose input parameters change, which `OR REPLACE` refuses.

    Each then counts as removed and its source as new, and whatever depends on it is defined again.
    """
    inputs = {source.name: source.inputs() for source in sources}
    stored = sorted(json.loads(run(url, INPUTS, "ROLLBACK")[-1]))
    changed = [(signature, name) for signature, name, old in stored if inputs.get(f"FUNCTION {name}", old) != old]
    return "".join(f"ALTER FUNCTION {signature} RENAME TO {name}_replaced;\n" for signature, name in changed)


def snapshots(url: str, first: str, *steps: str) -> list[dict[str, Stored]]:
    """Runs `first`, and returns the catalog after each step. Nothing stays changed."""
    # A savepoint gives each step a transaction id of its own.
    script = UNCHECKED + OBJECTS + first + "".join(f"SAVEPOINT step;\n{step}{SNAPSHOT}" for step in steps)
    found = [json.loads(line) for line in run(url, script, "ROLLBACK") if line.startswith("{")]
    return [{name: Stored(**stored) for name, stored in snapshot.items()} for snapshot in found]


def as_new(name: str, stored: Stored) -> str:
    """Takes away the comment and the grants, which `OR REPLACE` would keep."""
    return "\n".join([f"COMMENT ON {name} IS NULL;", *revocations(name, stored.grants)]) + "\n"


def revocations(name: str, grants: list[list[str]]) -> list[str]:
    return [f"REVOKE {privilege} ON {name.removeprefix('VIEW ')} FROM {role};" for privilege, role in grants]


def drop_together(names: list[str]) -> str:
    """Drops the views and then the functions, each kind in one statement, because they may depend on each other."""
    by_kind = {kind: [name.partition(" ")[2] for name in names if name.startswith(kind)] for kind in ("VIEW", "FUNCTION")}
    return "".join(f"DROP {kind} " + ",\n    ".join(found) + ";\n" for kind, found in by_kind.items() if found)


def difference(url: str) -> str:
    """Returns the statements that make the database match the sources."""
    sources = read_sources()
    aside = set_aside(url, sources)
    # Only a definition shows which signatures still have a source. Grants need the others to be gone.
    definitions = [Source(source.name, source.file, source.statements[:1]) for source in sources]
    before, defined = snapshots(url, aside, "", located(definitions))
    gone = [name for name in before if before[name].defined_by == defined[name].defined_by]
    gone.sort(key=lambda name: (name.startswith("FUNCTION"), name))
    names = {source.name for source in sources}
    # A trigger may depend on a function whose signature changes.
    first = [name for name in gone if name.startswith("TRIGGER") or name.partition("(")[0] in names]
    early = "".join(f"DROP {name};\n" for name in first)
    late = drop_together([name for name in gone if name not in first])
    [after] = snapshots(url, aside, "".join(as_new(*item) for item in before.items()) + early + located(sources) + late)

    signatures = {name.partition("(")[0]: name for name in after}
    parts = [aside + early]
    for source in sources:
        name = signatures[source.name]
        old, new = before.get(name), after[name]
        if not old:
            parts.append(source.replacing())
        elif (old.text, old.grants) != (new.text, new.grants):
            lines = revocations(name, [grant for grant in old.grants if grant not in new.grants])
            if not any(statement.startswith("COMMENT") for statement in source.statements):
                lines.append(f"COMMENT ON {name} IS NULL;")
            parts.append("\n".join([*lines, source.replacing()]))
    return "\n".join(part for part in [*parts, late] if part)


def located(sources: list[Source]) -> str:
    """Has psql say where each statement is from, so that an error names its file."""
    return "".join(f"\\echo In {each.file.relative_to(REPOSITORY)}, at {each.name}:\n{each.replacing()}" for each in sources)


def discard_generated() -> None:
    git = ["git", "diff", "--name-only", "--no-renames", "--diff-filter=MD", "HEAD", "--", "migrations"]
    for edited in subprocess.check_output(git, cwd=REPOSITORY, text=True).splitlines():
        if int(Path(edited).name[:4]) <= RELEASED_SCHEMA:
            sys.exit(f"{edited} is released, so databases would refuse a changed copy. Restore it, and write a new migration.")
    for file in MIGRATIONS.glob("*.sql"):
        if int(file.name[:4]) > RELEASED_SCHEMA and file.read_text().startswith(HEAD):
            file.unlink()


def write_migration(url: str) -> None:
    if not (changes := difference(url)):
        return
    number = max(int(file.name[:4]) for file in MIGRATIONS.glob("*.sql")) + 1
    text = f"{HEAD}\n{UNCHECKED}\n{changes}"
    if IS_ROLLING_UPGRADE:
        # A trigger that is only redefined is dropped with `IF EXISTS`.
        if dropped := re.findall(r"^DROP (?!\w+ IF EXISTS).*", changes, re.MULTILINE):
            advice = "sql/ no longer has these. If no released host needs them, drop them in a written migration."
            sys.exit("\n".join([*dropped, advice]))
        text += f"\nINSERT INTO migration_compatibility (version, oldest_schema) VALUES ({number}, {RELEASED_SCHEMA});\n"
    run(url, text, "COMMIT")
    (MIGRATIONS / f"{number:04}_functions.sql").write_text(text)
    print(f"prepare: wrote migrations/{number:04}_functions.sql", file=sys.stderr)


def main() -> None:
    match sys.argv[1:]:
        case ["check"]:
            if errors := layer_errors() + long_lines():
                sys.exit("\n".join(errors))
        case ["discard"]:
            discard_generated()
        case ["migration", url]:
            write_migration(url)
        case ["apply", url]:
            run(url, UNCHECKED + difference(url), "COMMIT")
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
