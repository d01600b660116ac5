//! The built-in plugins from `plugins/`, compiled to WebAssembly by this crate's build script.
//!
//! They get no special trust: the host validates, compiles and sandboxes them like any other plugin.

/// A plugin that is part of the program.
#[derive(Clone, Copy)]
pub struct Builtin {
    /// What `builtin` in `partner.toml` calls it.
    pub name: &'static str,
    /// `builder`, `destination` or `answers`. A name is unique only among the plugins of one part.
    pub part: &'static str,
    pub description: &'static str,
    pub module: &'static [u8],
}

macro_rules! builtin {
    ($name:literal, $part:literal, $description:literal) => {
        Builtin {
            name: $name,
            part: $part,
            description: $description,
            module: include_bytes!(concat!(env!("OUT_DIR"), "/", $name, "-", $part, ".wasm")),
        }
    };
}

const CSV: Builtin = builtin!("csv", "builder", "CSV, with any delimiter and encoding");

pub static ALL: [Builtin; 18] = [
    CSV,
    builtin!("fixed-width", "builder", "fixed-width records, with header and trailer"),
    builtin!("json-lines", "builder", "one JSON object per line"),
    builtin!("xml", "builder", "XML with one element per row"),
    builtin!("xlsx", "builder", "an Excel workbook with one sheet of typed cells"),
    builtin!("template", "builder", "nested XML and JSON, or several kinds of records, from a template"),
    builtin!("file", "builder", "only existing files that are uploaded with their jobs"),
    Builtin { name: "openpgp", description: "CSV that must be encrypted with OpenPGP", ..CSV },
    builtin!("sftp", "destination", "a file and its done-file, to SFTP, a directory or a bucket"),
    builtin!("https", "destination", "a file in one PUT or POST to an API, raw or as a form"),
    builtin!("pain002", "answers", "a bank's status report on payments, ISO 20022 pain.002"),
    builtin!("x12", "answers", "the X12 acknowledgments TA1, 997 and 999, and the advice 824"),
    builtin!("csv", "answers", "CSV with a result in each line"),
    builtin!("json", "answers", "JSON or JSON lines, with results at the paths that you name"),
    builtin!("xml", "answers", "XML with results at the paths that you name"),
    builtin!("fixed-width", "answers", "fixed-width records of several types"),
    builtin!("camt054", "answers", "the returns in a bank's notification, ISO 20022 camt.054"),
    builtin!("nacha", "answers", "ACH returns and notices of change"),
];

/// Finds a builder or a destination plugin.
pub fn find(name: &str) -> Option<&'static Builtin> {
    ALL.iter().find(|builtin| builtin.part != "answers" && builtin.name == name)
}

/// Finds a reader of answers, which may have the name of a builder.
pub fn find_reader(name: &str) -> Option<&'static Builtin> {
    readers().find(|builtin| builtin.name == name)
}

pub fn readers() -> impl Iterator<Item = &'static Builtin> {
    ALL.iter().filter(|builtin| builtin.part == "answers")
}
