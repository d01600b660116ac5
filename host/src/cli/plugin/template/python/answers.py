"""Reads the partner's answers. Each line is `FILE|ROW|RESULT|REASON`, and the last one is `END`."""

from collections.abc import Iterator

from componentize_py_types import Err
from wit_world.imports import findings, input
from wit_world.imports.findings import Escaping, FileKind, Finding, Meaning, Span, Subject_Row, Verdict
from wit_world.imports.settings import Declaration
from wit_world.imports.types import Failure_Other, Setting


def lines() -> Iterator[tuple[int, bytes]]:
    """Yields each line with its offset. Only a chunk of the file is in memory."""
    at, rest = 0, b""
    while chunk := input.read(at + len(rest), 1 << 18):
        *whole, rest = (rest + chunk).split(b"\n")
        for line in whole:
            yield at, line
            at += len(line) + 1
    yield at, rest


class WitWorld:
    def declare(self) -> list[Declaration]:
        return []

    def meanings(self, settings: list[Setting]) -> list[Meaning]:
        return [Meaning("OK", Verdict.ACCEPTED), Meaning("NO", Verdict.REFUSED)]

    def read_answer(self, name: str, settings: list[Setting]) -> FileKind:
        found: list[Finding] = []
        for number, (at, line) in enumerate(lines(), 1):
            if line.strip() == b"END":
                findings.report(found)
                return FileKind.ANSWER
            spans = []
            for field in line.split(b"|"):
                spans.append(Span(at, len(field)))
                at += len(field) + 1
            if len(spans) != 4:
                # A failure's text is shown to the operators: name the place, and do not quote the file.
                raise Err(Failure_Other(f"line {number} does not have four fields"))
            file, row, result, reason = spans
            found.append(Finding(file, Subject_Row([row]), result, [reason], Escaping.PLAIN))
            if len(found) == 1000:
                findings.report(found)
                found = []
        raise Err(Failure_Other("the last line is not END, so the file is incomplete"))
