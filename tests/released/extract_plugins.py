"""Copies built-in plugins out of the program of Waybill 0.4.0, into a copy of the folder `plugins-0.4.0`.

Usage: extract_plugins.py PROGRAM FOLDER
"""

import sys
from pathlib import Path

MAGIC = b"\0asm\x01\0\0\0"
TYPE_SECTION = b"\x01"
HIGHEST_SECTION_ID = 13
# The program has its modules in the order of `waybill plugin list` without `openpgp`.
MODULES = 15
WANTED = {2: "folder/builder", 7: "folder/destination", 8: "api/destination", 10: "folder/answers", 12: "api/answers"}


def sections(data: bytes) -> bytes:
    """Cuts off the text that follows a module. Each section has an id, a length in LEB128, and that many bytes."""
    at = 0
    while at < len(data) and data[at] <= HIGHEST_SECTION_ID:
        length = 0
        for shift in range(0, 35, 7):
            at += 1
            length |= (data[at] & 0x7F) << shift
            if data[at] < 0x80:
                break
        at += 1 + length
    return data[:at]


def main(program: Path, folder: Path) -> None:
    modules = program.read_bytes().split(MAGIC + TYPE_SECTION)[1:]
    if len(modules) != MODULES:
        sys.exit(f"{program} has {len(modules)} modules, but that of Waybill 0.4.0 has {MODULES}")
    for index, name in WANTED.items():
        (folder / f"{name}.wasm").write_bytes(MAGIC + sections(TYPE_SECTION + modules[index]))


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
