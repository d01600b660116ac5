"""Writes Rust code that uses everything a library exports, as a program outside this repository would.

Usage: write_caller.py DIRECTORY LIBRARY, where DIRECTORY has rustdoc's JSON for the library and for the crates behind it.
write-callers.sh runs it. The code goes to standard output. It is compiled and never run.
"""

import json
import sys
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
Definition = tuple[str, ...]

HEAD = """\
// Written by tests/released/write_caller.py from a released version. Never edit it: if it does not compile, a change has
// broken that version's users.
fn any<T>() -> T { unreachable!() }
#[derive(Debug, Clone)] struct WithRequiredMethods;
#[derive(Debug, Clone)] struct WithAllMethods;"""

# How to name a type of another library, from its name and the top module in which it is defined.
OTHER_LIBRARIES = {
    **dict.fromkeys(["std", "core", "alloc"], "::std::{module}::{name}"),
    **dict.fromkeys(["tokio", "tokio_util"], "::{library}::{module}::{name}"),
    **dict.fromkeys(["anyhow", "bytes", "serde_json", "time", "uuid"], "::{library}::{name}"),
    "futures_core": "::futures::{module}::{name}",
}
# A type keeps these, if it had them.
PLAIN_TRAITS = {"Clone", "Copy", "Debug", "Default", "Display", "Eq", "Error", "Hash", "Ord", "Send", "Sync"}
SERDE_TRAITS = {"Serialize": "::serde::Serialize", "Deserialize": "::serde::de::DeserializeOwned"}


class UnnamedError(Exception):
    """No outside caller can write this type or trait, because nothing exports it."""


@dataclass(frozen=True)
class Item:
    """An item of rustdoc's JSON, with the document of its crate."""

    crate: Json
    json: Json

    @property
    def kind(self) -> str:
        return str(next(iter(self.json["inner"])))

    @property
    def inner(self) -> Json:
        return self.json["inner"][self.kind]

    @property
    def name(self) -> str:
        return str(self.json["name"])

    def children(self, ids: list[int]) -> list["Item"]:
        index = self.crate["index"]
        return [Item(self.crate, index[str(one)]) for one in ids if str(one) in index]

    def definition(self, of: int | None = None) -> Definition:
        known = self.crate["paths"].get(str(self.json["id"] if of is None else of))
        return (*known["path"], known["kind"]) if known else ()


class Library:
    """What a library exports, by the paths that a caller writes."""

    def __init__(self, directory: Path, name: str) -> None:
        crates = {path.stem: json.loads(path.read_text()) for path in directory.glob("*.json")}
        items = (Item(crate, item) for crate in crates.values() for item in crate["index"].values())
        self.defined = {item.definition(): item for item in items if item.json["crate_id"] == 0}
        self.exports = list(
            self.walk(Item(crates[name], crates[name]["index"][str(crates[name]["root"])]), f"::{name}")
        )
        self.paths = {item.definition(): path for path, item in reversed(self.exports)}

    def walk(self, root: Item, root_path: str) -> Iterator[tuple[str, Item]]:
        modules = deque([(root_path, root)])
        while modules:
            path, module = modules.popleft()
            for child in module.children(module.inner["items"]):
                item, name = child, child.name
                if child.kind == "use":
                    local = child.children([child.inner["id"]])
                    item = local[0] if local else self.defined[child.definition(child.inner["id"])]
                    name = child.inner["name"]
                    if child.inner["is_glob"]:
                        modules.append((path, item))
                        continue
                if item.kind == "module":
                    modules.append((f"{path}::{name}", item))
                yield f"{path}::{name}", item


@dataclass
class Speller:
    """Spells the types of one item. Where the compiler can infer a type, one without a name becomes `_`."""

    library: Library
    item: Item
    own_type: str = "Self"
    infers: bool = True

    def path(self, path: Json) -> str:
        definition = self.item.definition(path["id"])
        if definition in self.library.paths:
            return self.library.paths[definition] + self.arguments(path["args"])
        if not definition or definition[0] not in OTHER_LIBRARIES:
            raise UnnamedError(definition)
        spelled = OTHER_LIBRARIES[definition[0]].format(
            library=definition[0], module=definition[1], name=definition[-2]
        )
        return spelled + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        if "parenthesized" in arguments:
            call = arguments["parenthesized"]
            return f"({', '.join(map(self.type, call['inputs']))}) -> {self.type(call['output'])}"
        angle = arguments["angle_bracketed"]
        parts = [self.type(one["type"]) if "type" in one else self.lifetime(one["lifetime"]) for one in angle["args"]]
        for one in angle["constraints"]:
            name, equal = one["name"], one["binding"].get("equality")
            parts.append(
                f"{name} = {self.type(equal['type'])}"
                if equal
                else f"{name}: {self.bounds(one['binding']['constraint'])}"
            )
        return f"<{', '.join(parts)}>" if parts else ""

    def lifetime(self, lifetime: str | None) -> str:
        return (lifetime or "") if lifetime == "'static" or not self.infers else "'_"

    def bounds(self, bounds: list[Json]) -> str:
        named = Speller(self.library, self.item, self.own_type, infers=False)
        return " + ".join(
            one.get("outlives")
            or ("?" if one["trait_bound"]["modifier"] == "maybe" else "") + named.path(one["trait_bound"]["trait"])
            for one in bounds
            if "use" not in one
        )

    def type(self, of: Json) -> str:
        try:
            return self.named_type(of)
        except UnnamedError:
            if self.infers:
                return "_"
            raise

    def named_type(self, of: Json) -> str:
        match next(iter(of.items())) if of else ("primitive", "()"):
            case "resolved_path", path:
                return self.path(path)
            case "generic" | "primitive", name:
                return self.own_type if name == "Self" else str(name)
            case "borrowed_ref", to:
                lifetime = self.lifetime(to["lifetime"]).replace("'_", "")
                target = f"({self.type(to['type'])})" if "impl_trait" in to["type"] else self.type(to["type"])
                return f"&{lifetime and lifetime + ' '}{'mut ' * to['is_mutable']}{target}"
            case "tuple", parts:
                return f"({''.join(self.type(part) + ',' for part in parts)})"
            case "slice", element:
                return f"[{self.type(element)}]"
            case "array", array:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case "dyn_trait", traits:
                return f"(dyn {' + '.join(self.path(one['trait']) for one in traits['traits'])})"
            case "impl_trait", bounds if not self.infers:
                return f"impl {self.bounds(bounds)}"
            case "function_pointer", pointer:
                signature = pointer["sig"]
                inputs = ", ".join(self.type(one) for _, one in signature["inputs"])
                return f"fn({inputs}) -> {self.type(signature['output'])}"
        raise UnnamedError(of)

    def generics(self, *all_generics: Json) -> tuple[str, str]:
        """The parameters in angle brackets, and the where clause."""
        named = Speller(self.library, self.item, self.own_type, infers=False)
        lifetimes, types, conditions = [], [], []
        for generics in all_generics:
            for parameter in generics["params"]:
                if "lifetime" in parameter["kind"]:
                    lifetimes.append(parameter["name"])
                elif constant := parameter["kind"].get("const"):
                    types.append(f"const {parameter['name']}: {named.type(constant['type'])}")
                elif not parameter["kind"]["type"]["is_synthetic"]:
                    types.append(f"{parameter['name']}: {self.bounds(parameter['kind']['type']['bounds'])}")
            for predicate in generics["where_predicates"]:
                if bound := predicate.get("bound_predicate"):
                    conditions.append(f"{named.type(bound['type'])}: {self.bounds(bound['bounds'])}")
                elif bound := predicate.get("lifetime_predicate"):
                    conditions.append(f"{bound['lifetime']}: {' + '.join(bound['outlives'])}")
        parameters = ", ".join(lifetimes + types)
        return parameters and f"<{parameters}>", f" where {', '.join(conditions)}" if conditions else ""


def call(speller: Speller, path: str, *outer_generics: Json) -> str:
    """Calls a function with arguments of its types, and takes its result as its type."""
    function = speller.item.inner
    try:
        generics, conditions = speller.generics(*outer_generics, function["generics"])
        named = Speller(speller.library, speller.item, speller.own_type, infers=False)
        passed, arguments = [], []
        for place, (_, of) in enumerate(function["sig"]["inputs"]):
            if '"impl_trait"' in json.dumps(of):
                passed.append(f"a{place}: {named.type(of)}")
                arguments.append(f"a{place}")
            else:
                arguments.append(f"any::<{speller.type(of)}>()")
    except UnnamedError:
        return f"// A caller cannot name the bounds of {path}."
    output, is_async = function["sig"]["output"], function["header"]["is_async"]
    opaque = [one["trait_bound"]["trait"] for one in (output or {}).get("impl_trait", []) if "trait_bound" in one]
    suffix = ".await" * is_async
    for trait in opaque:
        if trait["path"].endswith(("Future", "Iterator")):
            output = trait["args"]["angle_bracketed"]["constraints"][0]["binding"]["equality"]["type"]
            suffix += ".await" if trait["path"].endswith("Future") else ".next().unwrap()"
    own = [one for one in function["generics"]["params"] if "type" in one["kind"]]
    names = [one["name"] for one in own if not one["kind"]["type"]["is_synthetic"]]
    # The compiler cannot infer a type that is in neither an argument nor the result.
    if any(f'"generic": "{name}"' not in json.dumps(function["sig"]) for name in names):
        path += f"::<{', '.join(names)}>"
    body = f"let _: {speller.type(output)} = {path}({', '.join(arguments)}){suffix};"
    head = f"{'async ' * ('.await' in suffix)}fn call{generics}({', '.join(passed)}){conditions}"
    return f"const _: () = {{ {head} {{ {body} }} }};"


def fields(library: Library, owner: Item, own_type: str) -> tuple[list[tuple[str, str]], bool]:
    """The names and types of the public fields, and whether there are no others."""
    kind = owner.inner["kind"]
    if isinstance(kind, str):
        return [], True
    if "tuple" in kind:
        found = [(str(place), field) for place, one in enumerate(kind["tuple"]) for field in owner.children([one])]
        is_whole = None not in kind["tuple"]
    else:
        listed = kind.get("plain") or kind["struct"]
        found = [(field.name, field) for field in owner.children(listed["fields"])]
        is_whole = not listed["has_stripped_fields"]
    typed = [("r#type" if name == "type" else name, field) for name, field in found]
    return [(name, Speller(library, field, own_type).type(field.inner)) for name, field in typed], is_whole


def literal(path: str, typed: list[tuple[str, str]]) -> str:
    return f"{path} {{ {', '.join(f'{name}: any::<{of}>()' for name, of in typed)} }}"


def shape(library: Library, path: str, item: Item) -> Iterator[str]:
    """Builds a struct from its fields, or builds each variant of an enum and matches them all."""
    generics, conditions = Speller(library, item).generics(item.inner["generics"])
    parameters = ", ".join(parameter["name"] for parameter in item.inner["generics"]["params"])
    own_type = f"{path}<{parameters}>" if parameters else path
    if item.kind == "struct":
        typed, is_whole = fields(library, item, own_type)
        steps = [f"let _: {of} = it.{name};" for name, of in typed]
        steps = [f"let _: {own_type} = {literal(path, typed)};"] if is_whole else steps
    else:
        variants = [(f"{path}::{variant.name}", variant) for variant in item.children(item.inner["variants"])]
        steps = [f"let _: {own_type} = {literal(name, fields(library, one, own_type)[0])};" for name, one in variants]
        others = " _ => {}" if "non_exhaustive" in item.json["attrs"] else ""
        steps.append(f"match it {{ {' | '.join(f'{name} {{ .. }}' for name, _ in variants)} => {{}}{others} }}")
    if steps:
        yield f"const _: () = {{ fn shape{generics}(it: {own_type}){conditions} {{ {' '.join(steps)} }} }};"


def implementations(library: Library, path: str, item: Item) -> Iterator[str]:
    """Uses a type's methods and constants, and asks for its traits."""
    traits = set()
    for block in item.children(item.inner["impls"]):
        trait, generics = block.inner["trait"], block.inner["generics"]
        speller = Speller(library, block, path)
        if block.inner["blanket_impl"] or block.inner["is_negative"]:
            continue
        if trait is None:
            own_type = speller.type(block.inner["for"])
            for member in block.children(block.inner["items"]):
                speller = Speller(library, member, own_type)
                if member.kind == "function":
                    yield call(speller, f"<{own_type}>::{member.name}", generics)
                else:
                    yield value(speller, f"<{own_type}>::{member.name}")
        elif block.inner["for"].get("resolved_path", {}).get("id") == item.json["id"]:
            name = trait["path"].rsplit("::", 1)[-1]
            is_ours = block.definition(trait["id"]) in library.paths
            if name in SERDE_TRAITS:
                traits.add(SERDE_TRAITS[name])
            elif name in PLAIN_TRAITS | {"From", "FromStr", "Iterator", "PartialEq", "TryFrom", "Write"} or is_ours:
                try:
                    traits.add(Speller(library, block, path, infers=False).path(trait).replace("<&", "<&'static "))
                except UnnamedError:
                    continue
    if traits and not item.inner["generics"]["params"]:
        yield f"const _: () = {{ const fn has<T: {' + '.join(sorted(traits))}>() {{}} has::<{path}>() }};"


def value(speller: Speller, path: str) -> str:
    return f"const _: () = {{ fn value() {{ let _: &{speller.type(speller.item.inner['type'])} = &{path}; }} }};"


def implementation(library: Library, path: str, item: Item) -> str:
    """Implements a trait twice: with the methods that it requires, and with all."""
    required: list[str] = []
    provided: list[str] = []
    for method in item.children(item.inner["items"]):
        speller, function = Speller(library, method, infers=False), method.inner
        generics, conditions = speller.generics(function["generics"])
        inputs = ", ".join(
            f"{'self' if name == 'self' else '_'}: {speller.type(of)}" for name, of in function["sig"]["inputs"]
        )
        output = speller.type(function["sig"]["output"])
        head = (
            f"{'async ' * function['header']['is_async']}fn {method.name}{generics}({inputs}) -> {output}{conditions}"
        )
        body = "async { any() }" if output.startswith("impl ::std::future") else "any()"
        (provided if function["has_body"] else required).append(f"{head} {{ {body} }}")
    blocks = {"WithRequiredMethods": required, "WithAllMethods": required + provided}
    return "\n".join(f"impl {path} for {own_type} {{ {' '.join(methods)} }}" for own_type, methods in blocks.items())


def uses(library: Library, path: str, item: Item) -> Iterator[str]:
    yield f"use {path} as _;"
    if library.paths.get(item.definition(), path) != path and item.kind in {"struct", "enum", "trait"}:
        return
    if item.kind in {"struct", "enum"}:
        yield from shape(library, path, item)
        yield from implementations(library, path, item)
    elif item.kind == "function":
        yield call(Speller(library, item), path)
    elif item.kind in {"constant", "static"}:
        yield value(Speller(library, item), path)
    elif item.kind == "type_alias" and not item.inner["generics"]["params"]:
        yield f"const _: () = {{ fn alias() {{ let _: {path} = any::<{Speller(library, item).type(item.inner['type'])}>(); }} }};"
    elif item.kind == "trait":
        try:
            yield implementation(library, path, item)
        except UnnamedError:
            yield f"// A caller cannot name all the types that an implementation of {path} needs."


def main() -> None:
    library = Library(Path(sys.argv[1]), sys.argv[2])
    print(HEAD)
    for path, item in sorted(library.exports, key=lambda export: export[0]):
        print(*uses(library, path, item), sep="\n")


if __name__ == "__main__":
    main()
