"""Builds a statement of orders as an Excel workbook: a title, a header that stays in view, a filter, and a total."""

from datetime import datetime
from decimal import Decimal
from tempfile import TemporaryFile
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from componentize_py_types import Err
from wit_world import Built
from wit_world.imports import source
from wit_world.imports.output import File
from wit_world.imports.settings import Declaration, Kind_Text
from wit_world.imports.source import Value_Null
from wit_world.imports.types import Failure_Invalid, Failure_Other, Job
from xlsxwriter import Workbook

# The heading and the width of each column.
COLUMNS = [("Order", 14), ("Customer", 32), ("Ordered", 18), ("Amount", 14)]
# Rows count from 0. The title stands above the header.
HEADER = 1
MONEY = "#,##0.00;[Red]-#,##0.00"


class WitWorld:
    def declare(self) -> list[Declaration]:
        return [Declaration("sheet_time_zone", Kind_Text(), required=True)]

    def check(self, job: Job) -> None:
        time_zone(job)

    def build(self, job: Job, output: File) -> Built:
        with TemporaryFile() as file:
            # XlsxWriter then keeps finished rows in /tmp, where they take far less memory than as Python's objects.
            book = Workbook(file, {"constant_memory": True})
            count = write_orders(book, job)
            book.close()
            file.seek(0)
            while chunk := file.read(1 << 16):
                output.write(chunk)
        return Built(count)


def time_zone(job: Job) -> ZoneInfo:
    name = next(setting.value for setting in job.settings if setting.name == "sheet_time_zone")
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError):
        raise Err(Failure_Invalid(f'sheet_time_zone is "{name}": use a name such as Europe/Berlin')) from None


def write_orders(book: Workbook, job: Job) -> int:
    """Adds the sheet, and returns the number of orders."""
    sheet, zone = book.add_worksheet("Orders"), time_zone(job)
    moment, money = book.add_format({"num_format": "yyyy-mm-dd hh:mm"}), book.add_format({"num_format": MONEY})
    heading = book.add_format({"bold": True, "font_color": "white", "bg_color": "#1F3864"})
    sheet.write_string(0, 0, f"Statement {job.delivery_key}", book.add_format({"bold": True, "font_size": 14}))
    for column, (text, width) in enumerate(COLUMNS):
        sheet.set_column(column, column, width)
        sheet.write_string(HEADER, column, text, heading)
    sheet.freeze_panes(HEADER + 1, 0)

    rows, last, total = source.open("orders", job.scope), HEADER, Decimal(0)
    while batch := rows.next(500):
        for number, customer, ordered_at, amount in batch:
            last += 1
            if Value_Null() in (number, customer, ordered_at, amount):
                raise Err(Failure_Other(f"row {last - HEADER} lacks a value"))
            # Excel has no time zones. `write_string` keeps a name that starts with = from becoming a formula.
            local = datetime.fromisoformat(ordered_at.value).astimezone(zone).replace(tzinfo=None)
            refusals = [
                sheet.write_string(last, 0, str(number.value)),
                sheet.write_string(last, 1, customer.value),
                sheet.write_datetime(last, 2, local, moment),
                sheet.write_number(last, 3, Decimal(amount.value), money),
            ]
            # XlsxWriter only returns a code for a text that is too long. The total needs a row too.
            if any(refusals) or last + 1 >= sheet.xls_rowmax:
                raise Err(Failure_Other(f"row {last - HEADER} does not fit into a sheet"))
            total += Decimal(amount.value)

    sheet.autofilter(HEADER, 0, last, len(COLUMNS) - 1)
    summed = book.add_format({"bold": True, "top": 1, "num_format": MONEY})
    sheet.write_row(last + 1, 0, ["Total", None, None], summed)
    # The sum starts at the header, so that it is valid without orders. Readers that do not calculate show `total`.
    sheet.write_formula(last + 1, 3, f"=SUBTOTAL(9,D{HEADER + 1}:D{last + 1})", summed, total)
    return last - HEADER
