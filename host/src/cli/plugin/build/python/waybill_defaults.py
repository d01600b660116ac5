"""Adds the optional functions that a plugin has left out, and lets `deliver` return nothing. Others must not."""

import importlib
from collections.abc import Callable
from types import FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any


def evidence() -> Any:
    """Only the bindings of a destination plugin have this module."""
    return importlib.import_module("wit_world.imports.evidence")


def baseline(_job: object, name: str, look: Any) -> Any:
    return evidence().Listing(name, look.stat(name), None, [])


def observe(job: object, file: Any, *others: Any) -> Any:
    return evidence().Observation(baseline(job, file.name, others[-1]), None, None, [])


DEFAULTS: dict[str, Callable[..., Any]] = {
    "declare": list,
    "check": lambda _job: None,
    "baseline": baseline,
    "observe": observe,
    "sign": lambda _settings, _request: [],
}

# The functions that must return something, and what that is.
RESULTS = {
    "build": "file.finish(), or Built(rows) with the number of rows",
    "final_name": "the file's name",
    "baseline": "a Listing",
    "observe": "an Observation",
    "sign": "a list of headers",
    "meanings": "a list of meanings",
    "read_answer": "a FileKind",
}


def check_result(name: str, result: object) -> None:
    """Raises if a function has forgotten its result. The bindings would crash without naming the function."""
    if name in RESULTS and result is None:
        raise TypeError(f"{name} returned nothing: it must return {RESULTS[name]}")
    if name == "build" and not hasattr(getattr(result, "rows", None), "__index__"):
        raise TypeError(f"{name} returned no number of rows: it must return {RESULTS[name]}")


def only_signs(*_arguments: object) -> None:
    raise TypeError('this plugin only signs requests; add builtin = "https" under [destination]')


def defaults_for(own: type) -> dict[str, Callable[..., Any]]:
    """A plugin that signs the requests of the built-in `https` plugin has neither `final_name` nor `deliver`."""
    abstract: set[str] = getattr(own, "__abstractmethods__", set())
    written = {name for name in ("sign", "final_name", "deliver") if hasattr(own, name) and name not in abstract}
    return DEFAULTS | {"final_name": only_signs, "deliver": only_signs} if written == {"sign"} else DEFAULTS


def plugin_of(module: ModuleType) -> Any:
    """Returns an instance of the module's class, with every function of the bundle's version of the interface."""
    own = module.WitWorld
    defaults = defaults_for(own)
    wanted = sorted(importlib.import_module("wit_world").WitWorld.__abstractmethods__)
    # A class that inherits from the bindings has an abstract method for each function that it leaves out.
    abstract: set[str] = getattr(own, "__abstractmethods__", set()) & defaults.keys()
    plugin = (type("WitWorld", (own,), dict.fromkeys(abstract)) if abstract else own)()
    functions = {name: function for name in wanted if (function := getattr(plugin, name, None))}
    if missing := [name for name in wanted if name not in functions]:
        refuse_mistakes(module, wanted, missing)
    if deliver := functions.get("deliver"):
        functions["deliver"] = lambda *arguments: deliver(*arguments) or evidence().Receipt(None, None, [], [])
    return SimpleNamespace(**functions, **{name: defaults[name] for name in missing})


def refuse_mistakes(module: ModuleType, wanted: list[str], missing: list[str]) -> None:
    """A default must not take the place of a function that the author has misspelt or misplaced."""
    for name in missing:
        code = getattr(vars(module).get(name), "__code__", None)
        if code and code.co_varnames[:1] == ("self",):
            raise TypeError(f"`{name}` is outside the class WitWorld, so the host would never call it. Indent it.")
        if name not in defaults_for(module.WitWorld):
            raise TypeError(f"The class WitWorld needs a method `{name}`.")
    for name in dir(module.WitWorld):
        is_method = isinstance(getattr(module.WitWorld, name, None), FunctionType | MethodType)
        if is_method and name not in wanted and not name.startswith("_"):
            raise TypeError(
                f"The host would never call `WitWorld.{name}`. Did you mean one of these: {', '.join(missing)}? "
                f"If it is a helper, rename it to `_{name}`."
            )
