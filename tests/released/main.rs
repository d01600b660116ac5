//! A program outside this repository that was written against a released version still compiles.
//!
//! Each file in `callers/` uses every path, signature, field, variant and trait that its release exported. The compiler
//! is the judge, and nothing of it runs. `plugins/sdk/tests/released.rs` does this for `waybill-guest`.

mod store;

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_2_0 {
    include!("callers/waybill-0.2.0.rs");
}

/// A module that is exported as a whole would also export whatever is added to it later.
#[test]
fn the_library_exports_items_and_no_module_of_another_crate() {
    let caller = include_str!("callers/waybill-0.2.0.rs");
    let paths: Vec<_> = caller.lines().filter_map(|line| line.strip_prefix("use ")?.strip_suffix(" as _;")).collect();
    let library = syn::parse_file(include_str!("../../host/src/lib.rs")).unwrap();
    let mut listed = Vec::new();
    list_exports("::waybill", &library.items, &mut listed);
    let is_module = |path: &&String| paths.iter().any(|other| other.starts_with(&format!("{path}::")));
    assert_eq!(listed.iter().filter(is_module).collect::<Vec<_>>(), [] as [&String; 0]);
    // What is exported is promised for good, so a new export is a decision, and then gets an exception here.
    let new: Vec<_> = listed.iter().filter(|path| !paths.contains(&path.as_str())).collect();
    assert!(new.is_empty() && listed.len() > 500, "{} exports, of which no release has {new:?}", listed.len());
}

fn list_exports(module: &str, items: &[syn::Item], listed: &mut Vec<String>) {
    for item in items {
        match item {
            syn::Item::Use(export) => list_names(module, &export.tree, listed),
            syn::Item::Mod(syn::ItemMod { ident, content: Some((_, items)), .. }) => {
                list_exports(&format!("{module}::{ident}"), items, listed);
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
