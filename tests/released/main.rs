//! A program outside this repository that was written against a released version still compiles.
//!
//! Each file in `callers/` uses every path, signature, field, variant and trait that its release exported. The compiler
//! is the judge, and nothing of it runs. `plugins/sdk/tests/released.rs` does this for `waybill-guest`.
#![cfg(test)]

mod host;
mod store;

use std::path::Path;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../host/src");

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_2_0 {
    include!("callers/waybill-0.2.0.rs");
}

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_3_0 {
    include!("callers/waybill-0.3.0.rs");
}

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_4_0 {
    include!("callers/waybill-0.4.0.rs");
}

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_5_0 {
    include!("callers/waybill-0.5.0.rs");
}

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_6_0 {
    include!("callers/waybill-0.6.0.rs");
}

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_7_0 {
    include!("callers/waybill-0.7.0.rs");
}

/// Each line has a schema's name and its properties, which show whether the name has passed to another type.
#[test]
fn the_openapi_document_keeps_the_names_of_its_released_schemas() {
    let document: serde_json::Value = include_str!("../../docs/openapi.json").parse().unwrap();
    let released: Vec<_> = include_str!("openapi-schemas.txt").lines().collect();
    let is_lost = |line: &&&str| {
        let mut words = line.split(' ');
        let schema = document.pointer(&format!("/components/schemas/{}", words.next().unwrap()));
        schema.is_none_or(|schema| words.any(|property| schema["properties"].get(property).is_none()))
    };
    let lost: Vec<_> = released.iter().filter(is_lost).collect();
    assert!(lost.is_empty() && released.len() > 100, "generated clients use {lost:#?}; add #[schemars(rename)]");
}

/// A module that is exported as a whole would also export whatever is added to it later.
#[test]
fn the_library_exports_items_and_no_module_of_another_crate() {
    let caller = include_str!("callers/waybill-0.2.0.rs");
    let paths: Vec<_> = caller.lines().filter_map(|line| line.strip_prefix("use ")?.strip_suffix(" as _;")).collect();
    let mut listed = Vec::new();
    list_exports("::waybill", &parse("lib.rs"), &mut listed);
    // lib.rs exports each module of compat, and their items count in its place.
    for item in parse("compat/mod.rs") {
        let syn::Item::Mod(syn::ItemMod { ident, .. }) = item else { continue };
        let module = format!("::waybill::{ident}");
        listed.retain(|path| *path != module);
        list_exports(&module, &parse(&format!("compat/{ident}.rs")), &mut listed);
    }
    let is_module = |path: &&String| paths.iter().any(|other| other.starts_with(&format!("{path}::")));
    assert_eq!(listed.iter().filter(is_module).collect::<Vec<_>>(), [] as [&String; 0]);
    // What is exported is promised for good, so a new export is a decision, and then gets an exception here.
    let new: Vec<_> = listed.iter().filter(|path| !paths.contains(&path.as_str())).collect();
    assert!(new.is_empty() && listed.len() > 500, "{} exports, of which no release has {new:?}", listed.len());
}

/// The product must not come to depend on the released shapes.
#[test]
fn nothing_imports_the_compatibility_module() {
    let modules: Vec<_> = parse("compat/mod.rs")
        .into_iter()
        .filter_map(|item| if let syn::Item::Mod(module) = item { Some(module.ident.to_string()) } else { None })
        .collect();
    let import = regex::Regex::new(&format!(r"\bcrate::\{{?(compat|{})\b", modules.join("|"))).unwrap();
    let files: Vec<_> = walkdir::WalkDir::new(Path::new(SOURCES).join("cli")).into_iter().map(Result::unwrap).collect();
    assert!(files.len() > 50);
    for file in files.iter().filter(|file| file.file_type().is_file()) {
        assert_eq!(import.find(&std::fs::read_to_string(file.path()).unwrap()), None, "{}", file.path().display());
    }
}

fn parse(file: &str) -> Vec<syn::Item> {
    syn::parse_file(&std::fs::read_to_string(Path::new(SOURCES).join(file)).unwrap()).unwrap().items
}

fn list_exports(module: &str, items: &[syn::Item], listed: &mut Vec<String>) {
    use syn::Visibility::Public;
    for item in items {
        match item {
            syn::Item::Use(syn::ItemUse { vis: Public(_), tree, .. }) => list_names(module, tree, listed),
            syn::Item::Mod(syn::ItemMod { ident, content: Some((_, items)), .. }) => {
                list_exports(&format!("{module}::{ident}"), items, listed);
            }
            syn::Item::Fn(syn::ItemFn { vis: Public(_), sig: syn::Signature { ident, .. }, .. })
            | syn::Item::Struct(syn::ItemStruct { vis: Public(_), ident, .. })
            | syn::Item::Enum(syn::ItemEnum { vis: Public(_), ident, .. })
            | syn::Item::Trait(syn::ItemTrait { vis: Public(_), ident, .. })
            | syn::Item::Type(syn::ItemType { vis: Public(_), ident, .. })
            | syn::Item::Const(syn::ItemConst { vis: Public(_), ident, .. }) => {
                listed.push(format!("{module}::{ident}"));
            }
            _ => {}
        }
    }
}

fn list_names(module: &str, tree: &syn::UseTree, listed: &mut Vec<String>) {
    match tree {
        syn::UseTree::Path(path) => list_names(module, &path.tree, listed),
        syn::UseTree::Group(group) => group.items.iter().for_each(|tree| list_names(module, tree, listed)),
        syn::UseTree::Name(name) => listed.push(format!("{module}::{}", name.ident)),
        syn::UseTree::Rename(name) => listed.push(format!("{module}::{}", name.rename)),
        syn::UseTree::Glob(_) => listed.push(format!("{module}::*")),
    }
}
