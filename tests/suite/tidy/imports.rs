//! Rules about imports that Cargo cannot enforce: `host/rules` stays pure, and the files of a crate have no import cycles.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};

use super::sources::{self, Source, loose_paths, only_for_tests};

/// The rules have no input, no output, no clock and no runtime.
const NOT_IN_RULES: &[&[&str]] = &[
    &["tokio"],
    &["tokio_util"],
    &["std", "fs"],
    &["std", "net"],
    &["std", "process"],
    &["std", "env"],
    &["std", "thread"],
    &["std", "time", "Instant"],
    &["std", "time", "SystemTime"],
];

#[test]
fn tidy_the_rules_have_no_input_output_clock_or_runtime() -> anyhow::Result<()> {
    let rules: Vec<Source> =
        sources::product()?.into_iter().filter(|source| source.path.starts_with("host/rules")).collect();
    assert!(rules.len() > 20);
    for source in rules {
        for path in paths(&source)? {
            let path: Vec<&str> = path.iter().map(String::as_str).collect();
            assert!(
                !NOT_IN_RULES.iter().any(|forbidden| path.starts_with(forbidden)),
                "{}: {path:?}",
                source.path.display()
            );
        }
    }
    Ok(())
}

#[test]
fn tidy_no_files_import_each_other_in_a_circle() -> anyhow::Result<()> {
    assert_eq!(in_circles(&sources::product()?)?, [""; 0]);
    let source =
        |name: &str, text: &str| Source { path: format!("host/x/src/{name}.rs").into(), text: text.to_owned() };
    let circle =
        [source("a", "use super::b::B;"), source("b", "fn f() { crate::a::g() }"), source("c", "use crate::a;")];
    assert_eq!(in_circles(&circle)?, ["host/x/a", "host/x/b"]);
    Ok(())
}

/// The modules that reach themselves. What a module takes from those that contain it does not count.
fn in_circles(sources: &[Source]) -> anyhow::Result<Vec<String>> {
    let modules = sources.iter().map(Source::module).collect::<anyhow::Result<Vec<_>>>()?;
    let known: BTreeSet<&Vec<String>> = modules.iter().collect();
    let mut imports: BTreeMap<&Vec<String>, BTreeSet<&Vec<String>>> = BTreeMap::new();
    for (source, module) in sources.iter().zip(&modules) {
        for mut path in paths(source)? {
            while !known.contains(&path) && path.pop().is_some() {}
            let target = known.get(&path).copied();
            imports.entry(module).or_default().extend(target.filter(|target| !module.starts_with(target)));
        }
    }
    let reaches_itself = |module: &&Vec<String>| {
        let (mut reached, mut open) = (BTreeSet::new(), vec![*module]);
        while let Some(next) = open.pop() {
            open.extend(imports.get(next).into_iter().flatten().filter(|target| reached.insert(**target)));
        }
        reached.contains(module)
    };
    Ok(modules.iter().filter(reaches_itself).map(|module| module.join("/")).collect())
}

fn paths(source: &Source) -> anyhow::Result<Vec<Vec<String>>> {
    let mut paths = Paths { module: source.module()?, found: Vec::new() };
    paths.visit_file(&source.syntax()?);
    Ok(paths.found)
}

/// Collects all paths of a file, made absolute where they start with `crate`, `self` or `super`.
struct Paths {
    module: Vec<String>,
    found: Vec<Vec<String>>,
}

impl Paths {
    fn add(&mut self, path: Vec<String>) {
        let mut base = self.module.clone();
        let mut rest = path.as_slice();
        let mut relative = false;
        while let Some((first, tail)) = rest.split_first() {
            match first.as_str() {
                "self" => {}
                "crate" => base.truncate(1),
                "super" => drop(base.pop()),
                _ => break,
            }
            relative = true;
            rest = tail;
        }
        self.found.push(if relative { [base, rest.to_vec()].concat() } else { path });
    }

    fn add_tree(&mut self, before: &[String], tree: &syn::UseTree) {
        let with = |name: &syn::Ident| [before, &[name.to_string()]].concat();
        match tree {
            syn::UseTree::Path(path) => self.add_tree(&with(&path.ident), &path.tree),
            syn::UseTree::Group(group) => group.items.iter().for_each(|tree| self.add_tree(before, tree)),
            syn::UseTree::Name(name) => self.add(with(&name.ident)),
            syn::UseTree::Rename(name) => self.add(with(&name.ident)),
            syn::UseTree::Glob(_) => self.add(before.to_vec()),
        }
    }
}

impl<'ast> Visit<'ast> for Paths {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if only_for_tests(&item.attrs) {
            return;
        }
        self.module.push(item.ident.to_string());
        visit::visit_item_mod(self, item);
        self.module.pop();
    }

    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        if !only_for_tests(&item.attrs) {
            visit::visit_item_fn(self, item);
        }
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        if !only_for_tests(&item.attrs) {
            self.add_tree(&[], &item.tree);
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        self.add(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, invocation: &'ast syn::Macro) {
        for path in loose_paths(invocation.tokens.clone()) {
            if path.len() > 1 {
                self.add(path);
            }
        }
        visit::visit_macro(self, invocation);
    }

    fn visit_attribute(&mut self, attribute: &'ast syn::Attribute) {
        if let syn::Meta::List(list) = &attribute.meta {
            for path in loose_paths(list.tokens.clone()) {
                if path.len() > 1 {
                    self.add(path);
                }
            }
        }
        visit::visit_attribute(self, attribute);
    }
}
