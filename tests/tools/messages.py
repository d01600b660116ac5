"""Writes the catalogue of messages in tests/messages/, with one file for each crate.

It lists every string of three or more words in the product's Rust, so that a change of wording can be reviewed in one place.
It fails if a message uses a term that the glossary has replaced.
"""

import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
CATALOGUE = REPOSITORY / "tests" / "messages"
HEAD = "`make prepare` generated this list from the sources. Braces mark what the program fills in.\n"

# Everything in Rust that can contain a quotation mark. Only the last two alternatives are messages.
TOKEN = re.compile(
    r"""//[^\n]*
      | '(?:\\.|[^\\'])'
      | (?:\breason\ =\ |\.expect\(\s*)"(?:\\.|[^"\\])*"
      | \br(?P<hashes>\#*)"(?P<raw>.*?)"(?P=hashes)
      | "(?P<plain>(?:\\.|[^"\\])*)"
    """,
    re.DOTALL | re.VERBOSE,
)
THREE_WORDS = re.compile(r"[A-Za-z}][,.:;]? [a-z{][\w{}']*[,.:;]? [A-Za-z{`]")
SQL = re.compile(r"\b(SELECT|INSERT INTO|UPDATE|DELETE FROM|WHERE)\s")
TEST_CODE = re.compile(r"[/_](tests|testing|fuzz|misbehaving-\w+)[/.]")
UNIT_TESTS = re.compile(r"#\[cfg\(test\)\]\n(#\[.*\]\n)*(pub\S* )?mod \w+ \{")

REPLACED_TERMS = {
    r"record of rows": "ledger",
    r"withholds?|withheld": "already sent",
    r"standing orders?": "automatic retry",
    r"mend|mends|mended": "fix",
    r"debts?": "owed row",
}


def messages(source: str) -> Iterator[str]:
    for token in TOKEN.finditer(UNIT_TESTS.split(source)[0]):
        text = token["raw"] or re.sub(r"\\\n\s*", "", token["plain"] or "").replace('\\"', '"')
        if THREE_WORDS.search(text) and not SQL.search(text):
            yield text.strip().replace("\n", "\\n")


def sources() -> Iterator[Path]:
    for folder in ("host/src", "host/*/src", "plugins/sdk/src", "plugins/*/*/src"):
        for path in sorted(REPOSITORY.glob(f"{folder}/**/*.rs")):
            relative = path.relative_to(REPOSITORY)
            if not TEST_CODE.search(relative.as_posix()):
                yield relative


def replaced_terms(message: str) -> Iterator[str]:
    prose = re.sub(r"\{[^}]*\}|`[^`]*`", "", message)
    for old, new in REPLACED_TERMS.items():
        if found := re.search(rf"\b({old})\b", prose, re.IGNORECASE):
            yield f'write "{new}" instead of "{found[0]}": {message}'


def main() -> None:
    pages: dict[str, str] = defaultdict(lambda: HEAD)
    errors = []
    for path in sources():
        found = list(dict.fromkeys(messages((REPOSITORY / path).read_text(encoding="utf-8"))))
        errors += [f"{path}: {error}" for message in found for error in replaced_terms(message)]
        if found:
            crate = "plugins" if path.parts[0] == "plugins" else path.parts[1].replace("src", "program")
            pages[crate] += f"\n{path}\n" + "".join(f"    {message}\n" for message in found)
    for old in CATALOGUE.glob("*.txt"):
        old.unlink()
    for crate, page in pages.items():
        (CATALOGUE / f"{crate}.txt").write_text(page, encoding="utf-8")
    if errors:
        sys.exit("\n".join(errors))


if __name__ == "__main__":
    main()
