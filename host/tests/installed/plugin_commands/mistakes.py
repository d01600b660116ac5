"""A builder that makes the mistake which its job's key names."""

import bz2  # noqa: F401
import contextlib
import datetime
import lzma  # noqa: F401
import random
import ssl  # noqa: F401
import uuid

from wit_world import Built

LOADED, ID, GENERATOR = datetime.datetime.now(datetime.UTC), uuid.uuid4(), random.Random()


class WitWorld:
    def declare(self):
        return None

    def check(self, job):
        pass

    def build(self, job, output):
        if job.delivery_key in ("nothing", "uncalled"):
            return {"nothing": None, "uncalled": self.build}[job.delivery_key]
        if job.delivery_key == "huge":
            for _ in range(1600):
                output.write(b"x" * 65_536)
            return Built(0)
        top = f"first {LOADED.year}\n{ID}\n{GENERATOR.random()}".encode()
        with contextlib.suppress(Exception):
            output.write({"top": top, "large": b"x" * 5_000_001, "text": "text"}[job.delivery_key])
        return Built(0)
