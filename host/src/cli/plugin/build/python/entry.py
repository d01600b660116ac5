"""The module that `waybill plugin build` hands to the compiler. It packs the plugin's files, and then imports the plugin.

The compiler runs this module once and saves Python's memory as the component. The directories that it mounted are gone
after that. So their files are kept in memory, compressed, and Python's functions for reading files look there first.
Imports, codecs and a package's data files then work in every call as they do during the build.

The build appends one line, which calls `start`.
"""

import builtins
import importlib.machinery
import io
import os
import posix
import stat
import sys
import zlib
from collections.abc import Callable
from types import TracebackType
from typing import IO, Any, Self

import waybill_guards

# Where the compiler mounts the standard library, the bindings, the plugin's sources and its packages.
LIBRARY, BINDINGS, SOURCES, PACKAGES = "/python", "/world", "/0", "/1"
# The compiler's own helpers.
BUNDLED = "/bundled"
# These parts of the standard library need a screen or an installation, and would only add to the size.
LEFT_OUT = {"curses", "ensurepip", "idlelib", "pydoc_data", "tkinter", "turtle.py", "turtledemo", "venv"}
# A host loads components of up to 64 MiB, and Python itself needs about 20.
MOST_PACKED_BYTES = 40 << 20
# The time of every packed file is 1980-01-02, because a ZIP archive cannot hold times before 1980.
MODIFIED = 315_619_200
# The host keeps only the beginning of a long traceback, and the exception stands at its end.
FRAMES = 12

# The size and the compressed content of each file, and the names in each directory.
files: dict[str, tuple[int, bytes]] = {}
directories: dict[str, list[str]] = {}


def start(module: str, native: dict[str, str]) -> type:
    """Returns the plugin's class. `native` has the package of each module that is native code."""
    sys.dont_write_bytecode = True
    # The compiler adds the packages of the machine's Python, which would make the build depend on the machine.
    sys.path[:] = [LIBRARY, BINDINGS, SOURCES, PACKAGES, BUNDLED]
    for directory in sys.path:
        pack(directory)
    check_size()
    serve_packed_files()

    # Each call would otherwise compile these again when it first needs them. `selectors`, which many modules import,
    # also tries to wait while it is imported, which would end a call.
    import _strptime  # noqa: F401
    import selectors  # noqa: F401
    import tempfile
    import traceback

    def report(_kind: type[BaseException], error: BaseException, _frames: TracebackType | None) -> None:
        explain(error, native)
        traceback.print_exception(error, limit=-FRAMES)

    tempfile.tempdir = "/tmp"
    sys.excepthook = report
    try:
        return waybill_guards.load(module, SOURCES)
    except Exception as error:
        explain(error, native)
        raise


def pack(directory: str) -> None:
    names = directories[directory] = []
    for entry in sorted(os.scandir(directory), key=lambda entry: entry.name):
        if is_left_out(directory, entry):
            continue
        names.append(entry.name)
        if entry.is_dir():
            pack(entry.path)
        else:
            with open(entry.path, "rb") as file:
                content = file.read()
            files[entry.path] = (len(content), zlib.compress(content))


def is_left_out(directory: str, entry: os.DirEntry) -> bool:
    name = entry.name
    if name.startswith(".") or name == "__pycache__" or (directory == LIBRARY and name in LEFT_OUT):
        return True
    if entry.is_dir():
        return os.path.exists(f"{entry.path}/pyvenv.cfg")
    # The compiler links libraries that were compiled for WASI.
    is_native = name.endswith((".so", ".dylib")) or ".so." in name
    return not entry.is_file() or (is_native and not name.endswith("-wasi.so"))


def check_size() -> None:
    sizes: dict[str, int] = {}
    for path, (_, packed) in files.items():
        name = path.split("/")[2]
        sizes[name] = sizes.get(name, 0) + len(packed)
    if sum(sizes.values()) > MOST_PACKED_BYTES:
        largest = max(sizes, key=sizes.__getitem__)
        raise ValueError(
            f"the plugin's files and packages exceed {MOST_PACKED_BYTES >> 20} MiB when compressed. "
            f"Remove what it does not need; the largest is {largest}, with {sizes[largest] >> 20} MiB."
        )


def packed_path(path: object) -> str | None:
    """The path in its normal form, if it names a packed file or directory."""
    if not isinstance(path, str | bytes | os.PathLike):
        return None
    normal = os.path.normpath(os.fsdecode(path))
    return normal if normal in files or normal in directories else None


class PackedFirst:
    """Stands in for a function whose first argument is a path. Like a built-in function, it does not bind as a method."""

    def __init__(self, original: Callable[..., Any], of_packed: Callable[..., Any]) -> None:
        self.original, self.of_packed = original, of_packed
        self.__name__ = self.__qualname__ = original.__name__

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        path = packed_path(arguments[0]) if arguments else None
        return self.of_packed(path, *arguments[1:], **named) if path else self.original(*arguments, **named)


def serve_packed_files() -> None:
    builtins.open = io.open = PackedFirst(io.open, open_packed)
    stand_ins: dict[str, Callable[..., Any]] = {"stat": status, "lstat": status, "listdir": names_in, "scandir": Entries}
    for name, of_packed in stand_ins.items():
        function = PackedFirst(getattr(posix, name), of_packed)
        # The import system calls `posix`, and everything else calls `os`.
        setattr(posix, name, function)
        setattr(os, name, function)
    loader: Any = importlib.machinery.SourceFileLoader
    get_data = loader.get_data
    loader.get_data = lambda self, path: content_of(packed) if (packed := packed_path(path)) else get_data(self, path)


def content_of(path: str) -> bytes:
    if path in directories:
        raise IsADirectoryError(f"{path} is a directory")
    return zlib.decompress(files[path][1])


class PackedFile(io.BytesIO):
    name: str


def open_packed(
    path: str,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
    opener: object = None,
) -> IO[Any]:
    if set(mode) & set("wax+"):
        raise PermissionError(f"{path} is part of the plugin and cannot be changed; write below /tmp")
    content = PackedFile(content_of(path))
    content.name = path
    file = io.BufferedReader(content)
    return file if "b" in mode else io.TextIOWrapper(file, encoding, errors, newline)


def status(path: str, **_options: object) -> os.stat_result:
    mode, size = (stat.S_IFDIR | 0o555, 0) if path in directories else (stat.S_IFREG | 0o444, files[path][0])
    return os.stat_result((mode, hash(path), 0, 1, 0, 0, size, MODIFIED, MODIFIED, MODIFIED))


def names_in(path: str) -> list[str]:
    if path in files:
        raise NotADirectoryError(f"{path} is not a directory")
    return list(directories[path])


class Entries:
    """What `os.scandir` returns for a packed directory."""

    def __init__(self, path: str) -> None:
        self.entries = iter([Entry(path, name) for name in names_in(path)])

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> "Entry":
        return next(self.entries)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        self.entries = iter([])


class Entry:
    """An `os.DirEntry` of a packed directory."""

    def __init__(self, directory: str, name: str) -> None:
        self.name, self.path = name, f"{directory}/{name}"

    def __fspath__(self) -> str:
        return self.path

    def is_dir(self, **_options: object) -> bool:
        return self.path in directories

    def is_file(self, **_options: object) -> bool:
        return self.path in files

    def is_symlink(self) -> bool:
        return False

    def is_junction(self) -> bool:
        return False

    def stat(self, **_options: object) -> os.stat_result:
        return status(self.path)


def explain(error: BaseException, native: dict[str, str]) -> None:
    """Adds the reason to an error about a missing module or file. Packages often wrap such an error in one of their own."""
    seen = []
    cause: BaseException | None = error
    while cause is not None and cause not in seen:
        seen.append(cause)
        if why := why_missing(cause, native):
            if isinstance(error, ImportError) and error.msg and "\n" not in error.msg:
                # Operators see only the first line.
                error.msg = f"{error.msg.rstrip('.')}. {why}"
            else:
                error.add_note(why)
            return
        cause = cause.__cause__ or cause.__context__


def why_missing(error: BaseException, native: dict[str, str]) -> str | None:
    if isinstance(error, FileNotFoundError) and not str(error.filename or "/tmp").startswith("/tmp"):
        return "A plugin has only /tmp, and the files in its own directory, which is Path(__file__).parent."
    if not isinstance(error, ImportError) or not error.name:
        return None
    # `from lxml import etree` fails with the name of `lxml`.
    for module in (error.name, f"{error.name}.{getattr(error, 'name_from', None)}"):
        if module in native:
            return (
                f"The package {native[module]} needs its native code ({module}), which cannot run in WebAssembly. "
                "Use a package in pure Python."
            )
    top = error.name.partition(".")[0]
    if not isinstance(error, ModuleNotFoundError) or top in sys.modules:
        return None
    if top == "tzdata":
        return "For time zones, add tzdata to requirements.txt."
    if top in sys.stdlib_module_names:
        return "This part of the standard library cannot exist in a plugin: it needs an operating system or a native library."
    return "It is not in the standard library or the plugin's directory: add its package to requirements.txt."
