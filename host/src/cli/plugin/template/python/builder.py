"""Builds the partner's file: a header, a line for each row, and a trailer that counts them."""

import re

from waybill import Built, File, Job, TextFile, setting
from wit_world.imports.settings import Declaration, Kind_Text


class WitWorld:
    def declare(self) -> list[Declaration]:
        return [Declaration("sender", Kind_Text(), required=True)]

    def build(self, job: Job, output: File) -> Built:
        file = TextFile(job, output)
        file.write(line("HEADER", setting(job, "sender"), job.delivery_key))
        for row in file.rows("contacts"):
            # A null fails the build, unless a second argument gives the value to use for it.
            newsletter = "Y" if row.boolean("newsletter", False) else "N"
            file.write_row(row, line(row.integer("number"), row.text("name"), row.text("city"), newsletter))
        file.write(line("TRAILER", file.count))
        return file.finish()


def line(*fields: str | int) -> str:
    return "|".join(re.sub("[|\r\n]", " ", str(field)) for field in fields) + "\n"
