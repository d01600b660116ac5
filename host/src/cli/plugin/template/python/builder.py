"""Builds the partner's file: a header, a line for each row, and a trailer that counts them."""

import re

from componentize_py_types import Err
from wit_world import Built
from wit_world.imports import source
from wit_world.imports.output import File
from wit_world.imports.settings import Declaration, Kind_Text
from wit_world.imports.source import Value_Boolean, Value_Null
from wit_world.imports.types import Failure_Invalid, Failure_Other, Job


class WitWorld:
    def declare(self) -> list[Declaration]:
        return [Declaration("sender", Kind_Text(), required=True)]

    def build(self, job: Job, output: File) -> Built:
        def line(*fields: object) -> None:
            output.write(("|".join(re.sub("[|\r\n]", " ", str(field)) for field in fields) + "\n").encode())

        settings = {setting.name: setting.value for setting in job.settings}
        line("HEADER", settings["sender"], job.delivery_key)
        rows, count = source.open("contacts", job.scope), 0
        columns, wanted = ([column.name for column in rows.columns()], ["number", "name", "city", "newsletter"])
        if missing := [name for name in wanted if name not in columns]:
            raise Err(Failure_Invalid(f"the query has no column {missing[0]}"))
        places = [columns.index(name) for name in wanted]
        while batch := rows.next(500):
            for row in batch:
                number, name, city, newsletter = (row[place] for place in places)
                count += 1
                if Value_Null() in (number, name, city):
                    # Operators see this message, so say where the error is, but do not quote the row.
                    raise Err(Failure_Other(f"row {count} lacks a number, a name or a city"))
                line(number.value, name.value, city.value, "Y" if newsletter == Value_Boolean(True) else "N")
        line("TRAILER", count)
        return Built(count)
