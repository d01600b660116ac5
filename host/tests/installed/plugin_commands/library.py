"""Uses the library as its job's key says. `library.rs` adds this module to a new bundle, and `library.ts` is its twin."""

from collections.abc import Callable
from decimal import Decimal

from waybill import Built, File, Job, Row, TextFile, round_half_up, rows, setting, to_fixed, to_units

MISTAKES: dict[str, Callable[[Row, TextFile], object]] = {
    "null": lambda row, _file: row.text("name"),
    "misspelt": lambda row, _file: row.text("nmae"),
    "float": lambda row, _file: row.decimal("ratio"),
    "digits": lambda row, _file: to_fixed(row.decimal("amount"), 1),
    "empty": lambda row, file: file.write_row(row, ""),
    "inexact": lambda row, _file: row.float("id"),
    "negative": lambda row, _file: round_half_up(row.decimal("amount"), -1),
    "encoding": lambda _row, _file: None,
    "skipped": lambda _row, _file: None,
}

ENCODED = {
    "ISO-8859-1": "ë\u0080",
    "iso-8859-2": "Ł",
    "iso-8859-9": "ğ",
    "iso-8859-15": "€",
    "windows-1252": "a€b",
    "cp437": "¥",
    "cp850": "ø",
}


def write_encodings(job: Job, output: File) -> Built:
    for encoding, text in ENCODED.items():
        file = TextFile(job, output, encoding)
        file.write(text)
        file.finish()
    return Built(0)


def use_library(job: Job, output: File) -> Built:
    if job.delivery_key == "library-encodings":
        return write_encodings(job, output)
    file = TextFile(job, output, "ascii" if job.delivery_key == "library-encoding" else "utf-8")
    mistake = MISTAKES.get(job.delivery_key.removeprefix("library-"))
    # These are more queries than may be open at a time.
    for _ in range(40):
        list(rows(job, "contacts"))
    total = Decimal(0)
    for row in reversed(list(file.rows("contacts"))):
        if mistake:
            mistake(row, file)
            if row.index == 1:
                continue
        amount = row.decimal("amount")
        total += amount * 3 - Decimal("0.01")
        rounded = round_half_up(amount, 1)
        numbers = [row.integer("id"), to_fixed(amount, 3), to_units(amount, 2), rounded, row.float("ratio", 0.5)]
        active = "Y" if row.boolean("active", False) else "N"
        file.write_row(row, f"{'|'.join(map(str, numbers))}|{amount.compare(0)}|{active}|")
        file.write_row(row, row.bytes("raw", b"-"))
        file.write_row(row, f"|{row.text('name', None) or 'nobody'}\n")
    file.write(f"{file.count}|{total}|{setting(job, 'sender')}|{setting(job, 'unset', 'none')}\n")
    return file.finish()
