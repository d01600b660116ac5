"""Appended to the builder of a new bundle. For the keys below it writes what a probe returns. Every import is a late one."""


def libraries():
    import datetime
    import importlib.metadata
    import pathlib
    import pydoc
    import subprocess
    import zipfile
    import zoneinfo

    import markupsafe
    import xlsxwriter

    yield "€".encode("cp1252").hex(), "ä".encode("utf-8-sig").hex(), "ä".encode("cp037").hex()
    yield "日".encode("shift_jis").hex(), pydoc.locate("subprocess") is subprocess
    yield datetime.datetime.strptime("1 Jul 2026", "%d %b %Y").replace(tzinfo=zoneinfo.ZoneInfo("Europe/Berlin"))
    yield markupsafe.escape("<"), importlib.metadata.version("xlsxwriter")
    yield [path.read_text() for path in pathlib.Path(__file__).parent.glob("*.txt") if path.stem != "requirements"]
    with xlsxwriter.Workbook("/tmp/book.xlsx") as book:
        book.add_worksheet().write_column(0, 0, range(2000))
    yield zipfile.ZipFile("/tmp/book.xlsx").read("xl/worksheets/sheet1.xml").count(b"<row ")


def scratch():
    import errno
    import os
    import pathlib
    import tempfile

    def refusal(function, *arguments):
        try:
            function(*arguments)
        except OSError as error:
            return errno.errorcode[error.errno]

    # The test builds twice, so what one call leaves behind would show here.
    yield os.listdir("/tmp")
    pathlib.Path("/tmp/left").write_text("behind")
    with tempfile.TemporaryDirectory() as top:
        os.makedirs(f"{top}/a/b")
        for name, mode, text in [("old", "w", "gone"), ("new", "w", "long"), ("new", "w", "x"), ("new", "a", "y")]:
            with open(f"{top}/a/b/{name}", mode) as file:
                file.write(text)
        os.replace(f"{top}/a/b/new", f"{top}/a/b/old")
        os.rename(f"{top}/a", f"{top}/z")
        yield os.listdir(f"{top}/z/b"), pathlib.Path(top, "z/b/../b/old").read_text()
        yield refusal(os.rename, f"{top}/z", f"{top}/z/b/z"), refusal(os.rmdir, top), refusal(os.mkdir, top)
    yield refusal(open, "/tmp/../outside"), refusal(open, "/outside", "w"), refusal(open, "/tmp/left/below")
    # Together these exceed the limit on memory, so each must be given back when it is closed.
    for _ in range(3):
        with tempfile.TemporaryFile() as file:
            file.truncate(100 << 20)
            file.seek(99_999)
            file.write(b"ab")
            file.seek(0)
            content = file.read(100_002)
    yield content[-4:], os.listdir("/tmp")


def large():
    with open("/tmp/large", "wb") as file:
        file.seek(250 << 20)
        file.write(b"x")


def many():
    for number in range(1025):
        open(f"/tmp/{number}", "w").close()


PROBES = {
    "probe": lambda: [*scratch(), *libraries()],
    "large": large,
    "many": many,
    "native": lambda: __import__("markupsafe._speedups"),
    "ssl": lambda: __import__("ssl").create_default_context(),
    "https": lambda: __import__("urllib.request").request.urlopen("https://localhost"),
    "ctypes": lambda: __import__("ctypes"),
}


class WitWorld(WitWorld):
    def build(self, job, output):
        if job.delivery_key not in PROBES:
            return super().build(job, output)
        for found in PROBES[job.delivery_key]():
            output.write(f"{' '.join(map(str, found)) if isinstance(found, tuple) else found}\n".encode())
        return Built(0)
