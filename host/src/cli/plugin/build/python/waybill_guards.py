"""Imports a plugin so that it behaves as it would in an ordinary Python, although its top level runs during the build."""

import dis
import importlib.machinery
import random
import sys
from collections.abc import Callable
from types import FrameType, ModuleType
from typing import Any

from waybill_defaults import check_result, plugin_of

# The most bytes that every host takes in one write.
CHUNK_BYTES = 1 << 20
# The built-in functions whose results must not be the same in every job.
CHANGING = {
    *("time", "time_ns", "localtime", "gmtime", "ctime", "asctime", "strftime"),
    *("datetime.now", "datetime.utcnow", "datetime.today", "date.today"),
    *("urandom", "getrandom", "Random.seed", "Random.random", "Random.getrandbits"),
}
# Packages import these for features that a plugin seldom uses.
ABSENT = {"bz2", "lzma", "ssl"}

# These fail the call even if the plugin catches them.
mistakes: list[Exception] = []


def load(module: str, sources: str) -> type:
    """Returns a class with the plugin's methods. `sources` is the directory of the author's own modules."""
    sys.meta_path.insert(0, StandIns())
    if module == "builder":
        check_writes(importlib.import_module("wit_world.imports.output").File)
    top_level = TopLevel(sources)
    sys.setprofile(top_level.observe)
    try:
        plugin = plugin_of(__import__(module))
    finally:
        sys.setprofile(None)
    if top_level.must_run_in_each_call:
        for name, loaded in list(sys.modules.items()):
            places = [getattr(loaded, "__file__", None), *getattr(loaded, "__dict__", {}).get("__path__", ())]
            if any(str(place).startswith(f"{sources}/") for place in places):
                del sys.modules[name]

    def forwarded(name: str) -> Callable[..., Any]:
        def call(_self: object, *arguments: Any) -> Any:
            for generator in top_level.unseeded:
                generator.seed()
            current = plugin_of(__import__(module)) if top_level.must_run_in_each_call else plugin
            result = getattr(current, name)(*arguments)
            if mistakes:
                raise mistakes[0]
            check_result(name, result)
            return result

        return call

    return type("WitWorld", (), {name: forwarded(name) for name in dir(plugin) if not name.startswith("_")})


class TopLevel:
    """Notices what the top levels of modules ask of the clock and of randomness."""

    def __init__(self, sources: str) -> None:
        self.sources = sources
        self.must_run_in_each_call = False
        self.unseeded: list[random.Random] = []

    def observe(self, frame: FrameType, event: str, function: Any) -> None:
        if event == "call" and frame.f_code is random.Random.seed.__code__:
            generator = frame.f_locals["self"]
            self.unseeded = [other for other in self.unseeded if other is not generator]
            if frame.f_locals["a"] is None:
                self.unseeded.append(generator)
        elif event == "c_call" and function.__qualname__ in CHANGING:
            caller: FrameType | None = frame
            # What another package does while it is imported is not the author's doing.
            while caller and not caller.f_code.co_filename.startswith(f"{self.sources}/"):
                caller = None if caller.f_code.co_name == "<module>" else caller.f_back
            self.must_run_in_each_call |= caller is not None


def check_writes(file: Any) -> None:
    """Makes a builder's file take bytes of any length."""
    write = file.write

    def write_in_chunks(self: object, bytes: Any) -> None:
        try:
            content = memoryview(bytes).cast("B")
        except TypeError:
            mistakes.append(TypeError("output.write takes bytes: call .encode() on a text"))
            raise mistakes[-1] from None
        for at in range(0, len(content), CHUNK_BYTES):
            write(self, content[at : at + CHUNK_BYTES].tobytes())

    file.write = write_in_chunks


class StandIns:
    """Supplies the modules of `ABSENT`, which then fail only when they are used."""

    def find_spec(self, name: str, path: object, target: object = None) -> importlib.machinery.ModuleSpec | None:
        if name not in ABSENT:
            return None
        importer = sys._getframe(1)
        while importer.f_back and "importlib" in importer.f_code.co_filename:
            importer = importer.f_back
        if importer.f_globals.get("__name__") == "http.client":
            supply_https(importer.f_globals)
        # Code that imports a module within `try` has its own way to do without.
        guarded = getattr(dis.Bytecode(importer.f_code), "exception_entries", ())
        if any(entry.start <= importer.f_lasti < entry.end for entry in guarded):
            return None
        loader: Any = self
        return importlib.machinery.ModuleSpec(name, loader)

    def create_module(self, spec: importlib.machinery.ModuleSpec) -> ModuleType:
        return StandIn(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        """A stand-in has no code."""


def supply_https(client: dict[str, Any]) -> None:
    """Without `ssl`, `http.client` and `urllib.request` would leave out their classes for HTTPS, which packages import."""

    def connect(_self: object, *_arguments: object, **_named: object) -> None:
        raise OSError("HTTPS cannot be used in a plugin, which has neither ssl nor a network")

    client["HTTPSConnection"] = type("HTTPSConnection", (client["HTTPConnection"],), {"__init__": connect})
    # `urlopen` calls this even for a file.
    client["_create_https_context"] = lambda _version: None


class StandIn(ModuleType):
    def __getattr__(self, name: str) -> type:
        if name.startswith("__"):
            raise AttributeError(name)

        def refuse(*_arguments: object, **_named: object) -> None:
            raise RuntimeError(f"{self.__name__}.{name} needs a native library, and cannot be used in a plugin")

        # A class of exceptions can stand in an annotation, as a base class and after `except`.
        return type(name, (Exception,), {"__new__": refuse})
