"""Reads a workbook with openpyxl, and prints its sheet's name and layout, and then each cell as JSON: type, value, format and weight."""

import json
import sys
import warnings

import openpyxl
from openpyxl.utils.escape import unescape

# openpyxl only warns of a part that it has to repair or skip.
warnings.simplefilter("error")
with open(sys.argv[1], "rb") as file:
    (sheet,) = openpyxl.load_workbook(file).worksheets
rows = [
    [
        {
            "type": cell.data_type,
            # Unlike Excel, openpyxl leaves codes such as _x0001_ to its caller.
            "value": unescape(cell.value) if cell.data_type == "s" else cell.value,
            "format": cell.number_format,
            "bold": cell.font.b,
        }
        for cell in row
    ]
    for row in sheet.iter_rows()
]
layout = {"frozen_at": sheet.freeze_panes, "filter": sheet.auto_filter.ref}
print(json.dumps({"sheet": sheet.title, **layout, "rows": rows}, default=str))
