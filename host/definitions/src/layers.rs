//! Tests that `sql/` keeps the layers of `ARCHITECTURE.md`, and its line length.

use std::fs;
use std::path::{Path, PathBuf};

use crate::definition::{self, Definition, names_in};
use crate::lexer::{self, Token};

const TABLE_HEAD: &str = "| layer | folders, highest first | subject |\n";
const MAX_COLUMNS: usize = 120;

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn folder_of(definition: &Definition) -> &str {
    definition.file.parent().unwrap().file_name().unwrap().to_str().unwrap()
}

#[test]
fn each_folder_uses_only_itself_and_lower_folders() {
    let architecture = fs::read_to_string(in_repository("ARCHITECTURE.md")).unwrap();
    let table = architecture.split_once(TABLE_HEAD).unwrap().1.split_once("\n\n").unwrap().0;
    let order: Vec<&str> = table.split("`sql/").skip(1).map(|rest| rest.split_once('/').unwrap().0).collect();
    let definitions = definition::read(&in_repository("sql")).unwrap();

    let (mut listed, mut folders) = (order.clone(), definitions.values().map(folder_of).collect::<Vec<_>>());
    listed.sort_unstable();
    folders.sort_unstable();
    folders.dedup();
    assert_eq!(listed, folders, "the layers in ARCHITECTURE.md must list each folder of sql/ once");

    let depth = |definition| order.iter().position(|folder| *folder == folder_of(definition));
    let mut wrong = Vec::new();
    for caller in definitions.values() {
        let mut names = caller.names_outside_quotes();
        for (_, body) in lexer::tokens(&caller.create).filter(|(kind, _)| *kind == Token::Body) {
            // Without its first dollar sign, the body is read as code.
            names.extend(names_in(&body[1..]));
        }
        for used in names.iter().filter_map(|name| definitions.get(name)).filter(|used| depth(used) < depth(caller)) {
            wrong.push(format!("{} in {}/ uses {} in {}/", caller.name, folder_of(caller), used.name, folder_of(used)));
        }
    }
    assert!(wrong.is_empty(), "ARCHITECTURE.md puts the used folder higher: {wrong:#?}");
}

#[test]
fn no_line_is_too_long() {
    for file in definition::files(&in_repository("sql")).unwrap() {
        for (line, number) in fs::read_to_string(&file).unwrap().lines().zip(1..) {
            assert!(line.chars().count() <= MAX_COLUMNS, "{}:{number} has over {MAX_COLUMNS} columns", file.display());
        }
    }
}
