//! Checks that a file is a component that matches its world, or says in one sentence why it is not.
//!
//! A core module from wit-bindgen is encoded as a component first. The names of imports and exports are compared here,
//! before compiling, because authors often get them wrong and need a clear message. The linker compares types later.

use std::panic::AssertUnwindSafe;

use wasmtime::{Engine, Module};
use wit_component::{ComponentEncoder, DecodedWasm};

use crate::sandbox::engine;
use crate::sandbox::worlds::wasi;
use waybill_bundle::World;

/// The package that plugins are written against.
pub(crate) const PACKAGE: &str = "waybill:partner";

/// The version of that package that this host serves. A plugin's imports name the one that it was built for.
pub const INTERFACE_VERSION: &str = "0.6.0";

/// A component whose imports and exports match its world by name.
pub(crate) struct CheckedComponent {
    /// The component's bytes, after encoding if the file was a core module.
    pub component: Vec<u8>,
    pub imports: Vec<String>,
}

/// What the names of a component's imports and exports say about it.
#[derive(Debug)]
pub struct ComponentIdentity {
    pub world: World,
    pub imports: Vec<String>,
}

/// Whether the code of a core module must be validated, which takes most of the time of a check.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Validation {
    Needed,
    /// This engine has already compiled the same bytes, so they are known to be valid.
    Done,
}

/// The functions by which a component of this part is recognized.
const fn exports_of(part: World) -> &'static [&'static str] {
    match part {
        World::Builder => &["build"],
        World::Destination => &["final-name", "baseline", "deliver", "observe"],
        World::Answers => &["meanings", "read-answer"],
    }
}

/// Its other exports. Authors may leave them out, because their build then adds defaults.
const fn optional_exports_of(part: World) -> &'static [&'static str] {
    match part {
        World::Builder => &["declare", "check"],
        World::Destination => &["declare", "check", "sign"],
        World::Answers => &["declare"],
    }
}

/// The interfaces that a component of this part may import.
const fn interfaces_of(part: World) -> &'static [&'static str] {
    match part {
        World::Builder => &["types", "settings", "input", "source", "output", "entropy", "log"],
        World::Destination => &["types", "settings", "remote", "signing", "evidence", "log"],
        World::Answers => &["types", "settings", "input", "findings", "log"],
    }
}

/// Checks a built file as it is checked when a bundle is loaded, without compiling it.
pub fn check_component(bytes: Vec<u8>, world: World) -> Result<(), String> {
    let engine = Engine::new(&engine::config()).map_err(|error| one_line(&error.to_string()))?;
    admit(&engine, bytes, world, Validation::Needed).map(|_| ())
}

/// Checks a file as [`check_component`] does, against the world whose functions it exports.
pub fn identify_component(bytes: Vec<u8>) -> Result<ComponentIdentity, String> {
    let engine = Engine::new(&engine::config()).map_err(|error| one_line(&error.to_string()))?;
    guarded(|| check_names(&as_component(&engine, bytes, Validation::Needed)?, None))
}

/// Checks a component's names against its world. The error continues a sentence that begins with the file's name.
pub(crate) fn admit(
    engine: &Engine,
    bytes: Vec<u8>,
    world: World,
    validation: Validation,
) -> Result<CheckedComponent, String> {
    guarded(|| {
        let component = as_component(engine, bytes, validation)?;
        let ComponentIdentity { imports, .. } = check_names(&component, Some(world))?;
        Ok(CheckedComponent { component, imports })
    })
}

/// The decoders can panic on a truncated module.
fn guarded<T>(decode: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    std::panic::catch_unwind(AssertUnwindSafe(decode))
        .unwrap_or_else(|_| Err("is broken and cannot be decoded; build it again".to_owned()))
}

fn as_component(engine: &Engine, bytes: Vec<u8>, validation: Validation) -> Result<Vec<u8>, String> {
    if Engine::detect_precompiled(&bytes).is_some() || bytes.starts_with(b"\x7fELF") {
        return Err("is precompiled; use the original .wasm, because compiled code cannot be checked".to_owned());
    }
    match bytes.get(..8) {
        Some(b"\0asm\x01\0\0\0") => encode(engine, &bytes, validation),
        Some(b"\0asm\x0d\0\x01\0") => Ok(bytes),
        _ => Err("is not WebAssembly: it does not begin like a module or a component".to_owned()),
    }
}

fn encode(engine: &Engine, module: &[u8], validation: Validation) -> Result<Vec<u8>, String> {
    let validates = validation == Validation::Needed;
    if validates {
        Module::validate(engine, module).map_err(|error| {
            let why = one_line(&error.to_string());
            let next = if why.contains("unexpected end") {
                "; it is incomplete: copy it again, or build it again"
            } else {
                ""
            };
            format!("is not a valid module: {why}{next}")
        })?;
    }
    ComponentEncoder::default().validate(validates).module(module).and_then(ComponentEncoder::encode).map_err(|error| {
        format!(
            "is a core module that cannot be turned into a component ({}); build it with wit-bindgen against {PACKAGE}, for wasm32-wasip2, or for wasm32-unknown-unknown without other imports",
            first_and_root(error.as_ref())
        )
    })
}

/// The message for an undecodable component. A file that ends too early was usually not copied completely.
fn unreadable(why: &str) -> String {
    let cut = why.contains("unexpected end") || why.contains("out of bounds");
    let next = if cut { "; it is incomplete: copy it again, or build it again" } else { "" };
    format!("is not a valid component: {why}{next}")
}

fn first_and_root(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    let (first, root) = (one_line(&error.to_string()), one_line(&cause.to_string()));
    if first == root { first } else { format!("{first}: {root}") }
}

/// Collapses a text to one line of bounded length.
pub(crate) fn one_line(text: &str) -> String {
    let joined = text.split_whitespace().collect::<Vec<_>>().join(" ");
    joined.chars().take(400).collect()
}

/// Without an `expected` world, the exports decide which one applies.
fn check_names(component: &[u8], expected: Option<World>) -> Result<ComponentIdentity, String> {
    let decoded = wit_component::decode(component).map_err(|error| unreadable(&first_and_root(error.as_ref())))?;
    let DecodedWasm::Component(resolve, id) = decoded else {
        return Err("is a WIT package, not a component: use the built plugin".to_owned());
    };
    let Some(found) = resolve.worlds.get(id) else {
        return Err("is a component without a world".to_owned());
    };
    let name_of = |key| resolve.name_world_key(key);
    let imports: Vec<String> = found.imports.keys().map(name_of).collect();
    let exports: Vec<String> = found.exports.keys().map(name_of).collect();
    // The version is checked first, because a plugin for another version fails every other check too.
    imports.iter().chain(&exports).try_for_each(|name| check_version(name))?;
    let world = expected.map_or_else(|| world_of(&exports), Ok)?;
    check_not_swapped(&exports, world)?;
    check_imports(&imports, world)?;
    check_exports(&exports, world)?;
    let imports = imports.into_iter().filter(|name| name.contains(':')).collect();
    Ok(ComponentIdentity { world, imports })
}

/// The world whose functions are all exported. Failing that, one of which some are, so that the missing ones get named.
fn world_of(exports: &[String]) -> Result<World, String> {
    let has_all = |world: &World| first_missing(exports, exports_of(*world)).is_none();
    let has_some = |world: &World| exports.iter().any(|name| exports_of(*world).contains(&name.as_str()));
    World::ALL.into_iter().find(has_all).or_else(|| World::ALL.into_iter().find(has_some)).ok_or_else(|| {
        format!("exports no function of a builder, a destination plugin or a reader; build it against {PACKAGE}")
    })
}

fn check_version(name: &str) -> Result<(), String> {
    let Some(rest) = name.strip_prefix(PACKAGE) else { return Ok(()) };
    match rest.split_once('@') {
        Some((_, INTERFACE_VERSION)) => Ok(()),
        Some((_, version)) => Err(format!(
            "was built for {PACKAGE} {}, but this host serves only {INTERFACE_VERSION}; rebuild it with `waybill plugin \
             build`, and sign the bundle again if it was signed. If the bundle has its own wit/ or waybill-guest/, first \
             move its sources into a project from `waybill plugin new`",
            one_line(version)
        )),
        None => {
            Err(format!("uses {} without a version; this host serves {PACKAGE} {INTERFACE_VERSION}", one_line(name)))
        }
    }
}

/// The files of a bundle are easily swapped, and every other message would mislead then.
fn check_not_swapped(exports: &[String], world: World) -> Result<(), String> {
    let fits = |world: &World| first_missing(exports, exports_of(*world)).is_none();
    let Some(other) = World::ALL.into_iter().find(fits).filter(|_| !fits(&world)) else { return Ok(()) };
    Err(format!(
        "is a {} plugin, but partner.toml uses it for [{}]; swap the two files or correct partner.toml",
        other.noun(),
        world.name()
    ))
}

fn check_exports(exports: &[String], world: World) -> Result<(), String> {
    let wanted = [exports_of(world), optional_exports_of(world)].concat();
    let Some(missing) = first_missing(exports, &wanted) else { return Ok(()) };
    Err(format!(
        "does not export `{missing}`, which the world `{}` of {PACKAGE} {INTERFACE_VERSION} requires (it exports {})",
        world.name(),
        if exports.is_empty() { "nothing".to_owned() } else { one_line(&exports.join(", ")) }
    ))
}

fn first_missing(exports: &[String], wanted: &[&'static str]) -> Option<&'static str> {
    wanted.iter().copied().find(|wanted| !exports.iter().any(|name| name == wanted))
}

fn check_imports(imports: &[String], world: World) -> Result<(), String> {
    for name in imports {
        // Names without a package are the world's own types; the linker refuses anything else among them.
        if !name.contains(':') {
            continue;
        }
        let interface =
            name.strip_prefix(PACKAGE).and_then(|rest| rest.strip_prefix('/')).and_then(|rest| rest.split('@').next());
        if interface.is_some_and(|interface| interfaces_of(world).contains(&interface)) {
            continue;
        }
        if wasi::is_served(name) {
            continue;
        }
        let why = if interface.is_some() {
            format!("the world `{}` does not provide it", world.name())
        } else if name.starts_with("wasi:") {
            "of WASI, only cli, clocks, filesystem, io, random and sockets in version 0.2.x can be imported; remove the library or turn off the runtime's feature that needs it".to_owned()
        } else {
            format!("a plugin may import only {PACKAGE}")
        };
        return Err(format!("imports `{}`: {why}", one_line(name)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_file_that_is_not_webassembly_is_refused() {
        let engine = Engine::default();
        let refused = |bytes: &[u8]| admit(&engine, bytes.to_vec(), World::Builder, Validation::Needed).err().unwrap();
        assert!(refused(b"MZ").contains("not WebAssembly"));
        assert!(refused(b"").contains("not WebAssembly"));
        assert!(refused(b"\x7fELF and more").contains("compiled code"));
        let module = refused(b"\0asm\x01\0\0\0");
        assert!(module.contains("core module") || module.contains("does not export"), "{module}");
    }

    /// The module has two memories, which the host's engine does not allow.
    #[test]
    fn what_is_built_is_checked_as_what_is_loaded() {
        let module = b"\0asm\x01\0\0\0\x05\x05\x02\0\x01\0\x01".to_vec();
        let error = check_component(module, World::Builder).unwrap_err();
        assert!(error.contains("is not a valid module") && error.contains("memories"), "{error}");
    }

    #[test]
    fn missing_exports_are_named() {
        let engine = Engine::default();
        let error =
            admit(&engine, b"\0asm\x0d\0\x01\0".to_vec(), World::Destination, Validation::Needed).err().unwrap();
        assert!(error.contains("`final-name`"), "{error}");
    }

    #[test]
    fn another_version_is_refused_with_the_steps_to_rebuild() {
        for version in ["0.1.0", "0.5.0", "0.9.0"] {
            let error = check_version(&format!("waybill:partner/types@{version}")).unwrap_err();
            assert!([version, "only 0.6.0", "plugin build"].iter().all(|part| error.contains(part)), "{error}");
        }
        assert_eq!(check_version("waybill:partner/types@0.6.0"), Ok(()));
        assert!(check_version("waybill:partner/types").unwrap_err().contains("without a version"));
        assert!(check_version("wasi:cli/environment@0.2.0").is_ok(), "it is reported later, as an import");
    }

    #[test]
    fn a_component_needs_the_optional_exports_too() {
        let exports = names(&[exports_of(World::Destination), &["declare", "check"]].concat());
        assert!(check_exports(&exports, World::Destination).unwrap_err().contains("does not export `sign`"));
    }

    #[test]
    fn swapped_components_are_recognized() {
        let error = check_not_swapped(&names(exports_of(World::Destination)), World::Builder).unwrap_err();
        assert!(error.contains("is a destination plugin"), "{error}");
    }

    #[test]
    fn an_import_outside_the_world_is_named() {
        for (name, world, part) in [
            ("wasi:http/outgoing-handler@0.2.0", World::Builder, "WASI"),
            ("acme:tools/net@1.0.0", World::Builder, "may import only"),
            ("waybill:partner/remote@0.6.0", World::Builder, "does not provide it"),
            ("waybill:partner/entropy@0.6.0", World::Destination, "does not provide it"),
        ] {
            let error = check_imports(&names(&[name]), world).unwrap_err();
            assert!(error.contains(name) && error.contains(part), "{error}");
        }
        let fine = ["job", "waybill:partner/log@0.6.0", "wasi:cli/environment@0.2.9"];
        assert!(check_imports(&names(&fine), World::Builder).is_ok());
    }
}
