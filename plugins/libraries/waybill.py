"""Waybill's library for builders in Python: rows by column name, exact decimals, and a text file that counts its rows.

`waybill plugin new` wrote this copy. Commit it; to update it, take the file from a new bundle.
Library version: 0.7.0
"""

import codecs
import enum
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import TypeVar

from componentize_py_types import Err
from wit_world import Built
from wit_world.imports import source
from wit_world.imports.output import File
from wit_world.imports.types import Failure_Invalid, Failure_Other, Job, Setting

__all__ = [
    "Built",
    "File",
    "Job",
    "Row",
    "TextFile",
    "failure",
    "round_half_up",
    "rows",
    "setting",
    "to_fixed",
    "to_units",
]

# The kinds of values, as the host numbers them in a batch.
_NULL, _BOOLEAN, _INTEGER, _FLOAT, _TEXT, _BYTES = range(6)
# Stands for the position of a name that several columns have.
_AMBIGUOUS = -1
# Bytes are collected up to this length, because each call of the host takes time.
_CHUNK_BYTES = 64 * 1024
_WHOLE_NUMBER = re.compile(r"-?[0-9]+")
_DECIMAL = re.compile(r"[+-]?[0-9]+(\.[0-9]+)?")

T = TypeVar("T")
Value = TypeVar("Value")


class _Default(enum.Enum):
    """Marks an argument that was left out. `None` cannot do that, because a caller may want `None` for a null."""

    FAIL = enum.auto()


def failure(message: str) -> Exception:
    """Returns a failure to raise. Operators see the message, so it must not contain personal data."""
    return Err(Failure_Other(message))


def setting(job: Job, name: str, if_missing: T | _Default = _Default.FAIL) -> str | T:
    """Returns the value of a setting. If it is not set, the build fails, unless you give `if_missing`."""
    for one in job.settings:
        if one.name == name:
            return one.value
    if isinstance(if_missing, _Default):
        raise Err(Failure_Invalid(f'the setting "{name}" is missing'))
    return if_missing


def rows(job: Job, query: str, parameters: list[Setting] | None = None) -> Iterator["Row"]:
    """Reads the rows of a query, in its order. The job's scope supplies the parameters, unless you give others.

    Use this for lookups and for files that a package writes. For the rows of a text file, use `TextFile.rows`.
    """
    with source.open(query, job.scope if parameters is None else parameters) as result:
        names = [column.name for column in result.columns()]
        positions = {name: position if names.count(name) == 1 else _AMBIGUOUS for position, name in enumerate(names)}
        index = 0
        while (batch := result.next_batch()).cells:
            # The host gives the end of each value in UTF-8. With the added 0, each value also has a start.
            text, cells = batch.text.encode(), [0, *batch.cells]
            for first in range(0, len(batch.cells), len(names)):
                yield Row(query, index, positions, text, cells[first : first + len(names) + 1])
                index += 1


class Row:
    """One row of a query. Each method reads a column by its name, and fails the build if the value has another type.

    A null also fails it, unless you give `if_null`, as in `row.text("city", "")` or `row.decimal("fee", None)`.
    `index` is the row's position in its query, from 0, as `output.label_rows` counts it.
    """

    def __init__(self, query: str, index: int, positions: dict[str, int], text: bytes, cells: list[int]) -> None:
        """Only `rows` creates rows."""
        self.query, self.index = query, index
        self._positions, self._text, self._cells = positions, text, cells
        self._is_counted = False

    def text(self, column: str, if_null: T | _Default = _Default.FAIL) -> str | T:
        """Reads a value of any type as text. Numbers have no exponent, and bytes are in hex."""
        return self._read(column, if_null, "text", lambda text, _kind: text)

    def integer(self, column: str, if_null: T | _Default = _Default.FAIL) -> int | T:
        return self._read(column, if_null, "a whole number", _integer)

    def decimal(self, column: str, if_null: T | _Default = _Default.FAIL) -> Decimal | T:
        """Reads an exact number. A floating-point column is refused, because its values are already rounded.

        Write it with `to_fixed`, because `str` may use an exponent, and round it with `round_half_up`.
        Python computes with 28 digits by default.
        """
        return self._read(column, if_null, "an exact number; cast it to a decimal type in the query", _decimal)

    def boolean(self, column: str, if_null: T | _Default = _Default.FAIL) -> bool | T:
        """Reads a boolean, or the integers 0 and 1, which MySQL has in its place."""
        return self._read(column, if_null, "a boolean", _boolean)

    def failure(self, message: str) -> Exception:
        """Returns a failure to raise, which says which row is meant. Operators see it, so do not quote the row."""
        return failure(f"row {self.index + 1} of {self.query}: {message}")

    def _read(
        self, column: str, if_null: T | _Default, expected: str, convert: Callable[[str, int], Value | None]
    ) -> Value | T:
        position = self._positions.get(column)
        if position is None:
            names = ", ".join(self._positions)
            raise Err(Failure_Invalid(f'the query {self.query} has no column "{column}"; it has {names}'))
        if position == _AMBIGUOUS:
            raise Err(Failure_Invalid(f'the query returns several columns named "{column}"; rename the others with AS'))
        cell = self._cells[position + 1]
        if cell & 7 == _NULL:
            if isinstance(if_null, _Default):
                raise self.failure(f'"{column}" is null, and the builder gives no value for that case')
            return if_null
        value = convert(self._text[self._cells[position] >> 3 : cell >> 3].decode(), cell & 7)
        if value is None:
            raise self.failure(f'"{column}" is not {expected}')
        return value

    # These two come last, because they hide the built-in types of the same names from the rest of the class.
    def float(self, column: str, if_null: T | _Default = _Default.FAIL) -> float | T:
        """Reads a floating-point number, or an integer that fits one exactly. Use `decimal` for amounts."""
        return self._read(column, if_null, "a floating-point number, or an integer that fits one exactly", _float)

    def bytes(self, column: str, if_null: T | _Default = _Default.FAIL) -> bytes | T:
        return self._read(column, if_null, "binary", _bytes)


def _integer(text: str, kind: int) -> int | None:
    return int(text) if kind == _INTEGER or (kind == _TEXT and _WHOLE_NUMBER.fullmatch(text)) else None


def _decimal(text: str, kind: int) -> Decimal | None:
    return Decimal(text) if kind in (_INTEGER, _TEXT) and _DECIMAL.fullmatch(text) else None


def _boolean(text: str, kind: int) -> bool | None:
    return text in ("true", "1") if kind == _BOOLEAN or (kind == _INTEGER and text in ("0", "1")) else None


def _float(text: str, kind: int) -> float | None:
    return float(text) if kind == _FLOAT or (kind == _INTEGER and float(text) == int(text)) else None


def _bytes(text: str, kind: int) -> bytes | None:
    return bytes.fromhex(text) if kind == _BYTES else None


def round_half_up(number: Decimal | int, places: int) -> Decimal:
    """Rounds to this many decimal places. A half is rounded away from zero, as in PostgreSQL: 528.025 becomes 528.03.

    Python's own `round` and `quantize` choose the even digit, and give 528.02. The decimal context has no effect here.
    """
    if isinstance(number, float):
        raise TypeError("round_half_up takes a Decimal or an int, because a float is already rounded")
    if places < 0:
        raise ValueError("the number of decimal places must not be negative")
    numerator, denominator = number.as_integer_ratio()
    units = (2 * abs(numerator) * 10**places + denominator) // (2 * denominator)
    return Decimal(f"{-units if numerator < 0 else units}E-{places}")


def to_units(number: Decimal | int, places: int) -> int:
    """Returns the number in minor units: 12.5 with 2 places is 1250. It fails if a digit would be lost."""
    if places < 0:
        raise ValueError("the number of decimal places must not be negative")
    numerator, denominator = number.as_integer_ratio()
    units, rest = divmod(numerator * 10**places, denominator)
    if rest:
        raise failure(f"a number has more than {places} decimal places; round it first, with round_half_up")
    return units


def to_fixed(number: Decimal | int, places: int) -> str:
    """Returns text with exactly this many decimal places. It fails if a digit would be lost."""
    return format(Decimal(f"{to_units(number, places)}E-{places}"), "f")


class TextFile:
    """The partner's file. It adds no line breaks, and fails at a character that its encoding lacks.

    Write everything through this class, and end `build` with `return file.finish()`.
    """

    def __init__(self, job: Job, output: File, encoding: str = "utf-8") -> None:
        self._job, self._output, self._encoding = job, output, encoding
        # Unlike `str.encode`, this writes a byte order mark only once.
        self._encoder = codecs.getincrementalencoder(encoding)()
        self._waiting = bytearray()
        self._count = 0
        self._unwritten: set[Row] = set()
        self._is_finished = False

    @property
    def count(self) -> int:
        """The number of rows that were written so far, for example for a trailer."""
        return self._count

    def rows(self, query: str, parameters: list[Setting] | None = None) -> Iterator[Row]:
        """Reads the rows that belong in the file. Pass each to `write_row`, in any order, or `finish` fails."""
        for row in rows(self._job, query, parameters):
            self._unwritten.add(row)
            yield row

    def write(self, content: str | bytes) -> None:
        """Writes what is not a row, such as a header or a trailer."""
        self._append(content, failure)

    def write_row(self, row: Row, content: str | bytes) -> None:
        """Writes a row's record, and counts the row. A row that has several records counts once."""
        if content in ("", b"") and not row._is_counted:
            raise row.failure("its record is empty")
        self._append(content, row.failure)
        if not row._is_counted:
            self._count += 1
        row._is_counted = True
        self._unwritten.discard(row)

    def finish(self) -> Built:
        """Writes what is left, and returns the result of `build`."""
        if self._unwritten:
            lost = min(self._unwritten, key=lambda row: (row.query, row.index))
            raise lost.failure("it was read but not written; to leave rows out, filter them in the query")
        self._waiting += self._encoder.encode("", final=True)
        self._flush()
        self._is_finished = True
        return Built(self._count)

    def _append(self, content: str | bytes, fail: Callable[[str], Exception]) -> None:
        if self._is_finished:
            raise ValueError("the file was written to after finish()")
        try:
            self._waiting += self._encoder.encode(content) if isinstance(content, str) else content
        except UnicodeEncodeError:
            raise fail(f"a character cannot be written in {self._encoding}") from None
        if len(self._waiting) >= _CHUNK_BYTES:
            self._flush()

    def _flush(self) -> None:
        self._output.write(bytes(self._waiting))
        self._waiting.clear()
