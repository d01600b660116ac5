"""Writes the sample answer that `waybill plugin test` reads."""

from pathlib import Path

import openpyxl

book = openpyxl.Workbook(write_only=True)
sheet = book.create_sheet("Results")
sheet.append(["File", "Order", "Result", "Reason"])
sheet.append(["K-1001", 1001, "Booked", None, "a note beside the table"])
sheet.append(["K-1001", 1002, "Declined", "Groß & Söhne has no account"])
book.save(Path(__file__).parent / "tests/answers/results.xlsx")
