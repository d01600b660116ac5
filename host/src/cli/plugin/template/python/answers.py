"""Reads the partner's answers. Each line is `FILE|ROW|RESULT|REASON`, and the last one is `END`."""

from componentize_py_types import Err
from wit_world.imports import input
from wit_world.imports.findings import FileKind, Finding, Meaning, Subject_Row, Verdict, report
from wit_world.imports.types import Failure_Other, Setting


class WitWorld:
    def meanings(self, settings: list[Setting]) -> list[Meaning]:
        return [Meaning("OK", Verdict.ACCEPTED), Meaning("NO", Verdict.REFUSED)]

    def read_answer(self, name: str, settings: list[Setting]) -> FileKind:
        content = b"".join(input.read(at, 65536) for at in range(0, input.size() or 0, 65536))
        *lines, last = content.decode("utf-8-sig", "replace").rstrip().split("\n")
        if last != "END":
            raise Err(Failure_Other("the last line is not END, so the file is incomplete"))
        for number, line in enumerate(lines, 1):
            if line.count("|") != 3:
                # Operators see this message, so say where the error is, but do not quote the file.
                raise Err(Failure_Other(f"line {number} does not have four fields"))
            file, row, code, reason = line.split("|")
            report([Finding(file, Subject_Row([row]), code, [reason], verdict=None, review=None, place=None)])
        return FileKind.ANSWER
