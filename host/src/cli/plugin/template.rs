//! The files of a new bundle: a short plugin for each part that was asked for, built-in plugins for the rest, and one test case.
//! Their texts are in the folder `template`, with placeholders such as `@PARTNER@`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::ValueEnum;
use waybill_bundle::World;

use super::library::Library;
use super::sdk;

/// What a part is written in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Language {
    Rust,
    Javascript,
    Typescript,
    Python,
}

/// The plugins that a new bundle has sources for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Parts {
    /// Makes the file from rows.
    Builder,
    /// Names and delivers the file.
    Destination,
    /// Delivers the file to an API, in requests that settings cannot express.
    Api,
    /// A builder and a destination plugin.
    Both,
    /// Reads the partner's answers.
    Answers,
}

impl Parts {
    pub const fn worlds(self) -> &'static [World] {
        match self {
            Self::Builder => &[World::Builder],
            Self::Destination | Self::Api => &[World::Destination],
            Self::Both => &[World::Builder, World::Destination],
            Self::Answers => &[World::Answers],
        }
    }
}

/// What a new bundle has in one language.
struct Starter {
    /// The path of a plugin's source, within its folder.
    source: &'static str,
    builder: &'static str,
    destination: &'static str,
    /// The destination plugin for an API.
    api: &'static str,
    answers: &'static str,
    /// The other files of each plugin's folder.
    beside: &'static [(&'static str, &'static str)],
    /// The library that a builder's folder gets. Rust has a crate instead, which `sdk` writes.
    library: Option<Library>,
    /// The language's section of the README.
    steps: &'static str,
}

const RUST: Starter = Starter {
    source: "src/lib.rs",
    builder: include_str!("template/rust/builder.rs.txt"),
    destination: include_str!("template/rust/destination.rs.txt"),
    api: include_str!("template/rust/api.rs.txt"),
    answers: include_str!("template/rust/answers.rs.txt"),
    beside: &[("Cargo.toml", include_str!("template/rust/plugin.toml"))],
    library: None,
    steps: include_str!("template/rust/steps.md"),
};

const JAVASCRIPT: Starter = Starter {
    source: "@PART@.js",
    builder: include_str!("template/javascript/builder.js"),
    destination: include_str!("template/javascript/destination.js"),
    api: include_str!("template/javascript/api.js"),
    answers: include_str!("template/javascript/answers.js"),
    beside: &[("package.json", include_str!("template/javascript/package.json"))],
    library: Some(Library::JAVASCRIPT),
    steps: include_str!("template/javascript.md"),
};

const TYPESCRIPT: Starter = Starter {
    source: "@PART@.ts",
    builder: include_str!("template/typescript/builder.ts"),
    destination: include_str!("template/typescript/destination.ts"),
    api: include_str!("template/typescript/api.ts"),
    answers: include_str!("template/typescript/answers.ts"),
    beside: &[
        ("package.json", include_str!("template/javascript/package.json")),
        ("tsconfig.json", include_str!("template/typescript/tsconfig.json")),
    ],
    library: JAVASCRIPT.library,
    steps: JAVASCRIPT.steps,
};

const PYTHON: Starter = Starter {
    source: "@PART@.py",
    builder: include_str!("template/python/builder.py"),
    destination: include_str!("template/python/destination.py"),
    api: include_str!("template/python/api.py"),
    answers: include_str!("template/python/answers.py"),
    beside: &[("requirements.txt", include_str!("template/python/requirements.txt"))],
    library: Some(Library::PYTHON),
    steps: include_str!("template/python.md"),
};

impl Language {
    pub const fn library(self) -> Option<Library> {
        self.starter().library
    }

    const fn starter(self) -> Starter {
        match self {
            Self::Rust => RUST,
            Self::Javascript => JAVASCRIPT,
            Self::Typescript => TYPESCRIPT,
            Self::Python => PYTHON,
        }
    }
}

/// The path of a new plugin's source in its bundle.
pub(super) fn source(language: Language, part: World) -> String {
    format!("@PART@/{}", language.starter().source).replace("@PART@", part.name())
}

/// Every file of a new bundle, by its path in it.
pub(super) fn files(partner: &str, language: Language, parts: Parts) -> anyhow::Result<BTreeMap<PathBuf, String>> {
    let own = parts.worlds();
    let (extension, golden) = if own.contains(&World::Builder) {
        ("txt", include_str!("template/golden.txt"))
    } else {
        ("csv", include_str!("template/golden.csv"))
    };
    let mut files = BTreeMap::new();
    let mut add = |path: &str, text: &str| {
        files.insert(PathBuf::from(path), text.replace("@PARTNER@", partner).replace("@EXTENSION@", extension));
    };
    let account = if parts == Parts::Api {
        add("partner.toml", &manifest(include_str!("template/api/partner.toml"), own));
        add("tests/contacts.toml", include_str!("template/api/case.toml"));
        add("tests/golden/contacts.requests", include_str!("template/api/contacts.requests"));
        include_str!("template/api/account.toml")
    } else {
        add("partner.toml", &manifest(include_str!("template/partner.toml"), own));
        add("tests/contacts.toml", include_str!("template/case.toml"));
        add("tests/golden/contacts.done", "");
        include_str!("template/account.toml")
    };
    add("README.md", &readme(language, own));
    add(".gitignore", include_str!("template/gitignore"));
    add(".github/workflows/bundle.yml", &workflow(language));
    add("tests/rows/contacts.jsonl", include_str!("template/contacts.jsonl"));
    add(&format!("tests/golden/contacts.{extension}"), golden);
    let id = uuid::Uuid::new_v4().to_string();
    let mut destinations =
        include_str!("template/destinations.example.toml").replace("@ID@", &id).replace("@ACCOUNT@", account);
    if own.contains(&World::Answers) {
        destinations +=
            "# The columns by which the partner's answers name a row.\nrow_key = [\"number\"]\nsend = \"all\"\n";
        add("tests/answers/result.txt", include_str!("template/answers/result.txt"));
        add("tests/answers/result.txt.findings", include_str!("template/answers/result.txt.findings"));
    }
    add("destinations.example.toml", &destinations);
    let starter = language.starter();
    for part in own {
        let text = match part {
            World::Builder => starter.builder,
            World::Destination if parts == Parts::Api => starter.api,
            World::Destination => starter.destination,
            World::Answers => starter.answers,
        };
        add(&source(language, *part), text);
        for (name, text) in starter.beside {
            add(&format!("{}/{name}", part.name()), &text.replace("@PART@", part.name()));
        }
    }
    if let Some(Library { name, text, .. }) = starter.library.filter(|_| own.contains(&World::Builder)) {
        add(&format!("builder/{name}"), text);
    }
    if language == Language::Rust {
        let members: Vec<String> = own.iter().map(|part| format!("{:?}", part.name())).collect();
        add("Cargo.toml", &include_str!("template/rust/workspace.toml").replace("@MEMBERS@", &members.join(", ")));
        add("Cargo.lock", &sdk::lock()?);
        // An editor looks for the library before the first build.
        for (path, text) in sdk::files() {
            add(&path, &text);
        }
    } else {
        add("wit/partner.wit", sdk::INTERFACE);
    }
    Ok(files)
}

fn manifest(text: &str, own: &[World]) -> String {
    let (mut tables, mut options) = (Vec::new(), String::new());
    for part in World::ALL {
        // The build replaces the digest.
        let file = format!("file = \"{}\"\nsha256 = \"{}\"\n", part.component(), "0".repeat(64));
        let (table, settings) = match (part, own.contains(&part)) {
            (World::Builder, true) => (file, "sender = \"our-account\"\n"),
            (World::Builder, false) => {
                ("builtin = \"csv\"\n".to_owned(), "query = \"contacts\"\nline_ending = \"lf\"\n")
            }
            (World::Destination, true) => (file, ""),
            (World::Destination, false) => (
                "builtin = \"sftp\"\n".to_owned(),
                "name = \"inbox/contacts-{date}-{key}.@EXTENSION@\"\ndone_file = \"{final}.done\"\n",
            ),
            (World::Answers, true) => (file + include_str!("template/answers/terms.toml"), ""),
            (World::Answers, false) => continue,
        };
        tables.push(format!("[{}]\n{table}", part.name()));
        options += settings;
    }
    text.replace("@PLUGINS@", &tables.join("\n")).replace("@OPTIONS@", &options)
}

fn workflow(language: Language) -> String {
    let build = if language == Language::Rust {
        [
            "# This fails unless the sources give the plugins that partner.toml pins. That needs the same Waybill and Rust",
            "# as on your machine, so commit a rust-toolchain.toml that names your version.",
            "- run: waybill plugin build . --locked",
        ]
    } else {
        [
            "# No two builds in this language are identical, so each writes a new checksum into partner.toml.",
            "# Deploy the files that the last step keeps.",
            "- run: waybill plugin build .",
        ]
    };
    let node = ["- uses: actions/setup-node@v6", "  with:", "    node-version: 26"];
    let node = node.into_iter().filter(|_| matches!(language, Language::Javascript | Language::Typescript));
    let steps: Vec<_> = node.chain(build).map(|line| format!("      {line}")).collect();
    include_str!("template/workflow.yml").replace("@BUILD@", &steps.join("\n"))
}

fn readme(language: Language, own: &[World]) -> String {
    let mut rows = String::new();
    for part in own {
        let what = match part {
            World::Builder => "the builder: it makes the file from rows",
            World::Destination => "the destination plugin: it names and delivers the file",
            World::Answers => {
                "the reader: it extracts the delivery, the row and the result from an answer |\n\
                 | `tests/answers/` | the partner's sample answers, each with what is found in it \
                 (`NAME.findings`)"
            }
        };
        rows += &format!("| `{}` | {what} |\n", source(language, *part));
        if let Some(Library { name, .. }) = language.library().filter(|_| *part == World::Builder) {
            rows += &format!("| `builder/{name}` | Waybill's library for rows, exact decimals and text output |\n");
        }
    }
    let folder = if language == Language::Rust { format!("{}/", sdk::FOLDER) } else { String::new() };
    include_str!("template/README.md")
        .replace("@PLUGINS@", &rows)
        .replace("@INTERFACE@", &format!("{folder}wit/partner.wit"))
        .replace("@STEPS@", language.starter().steps.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_start_is_short_and_has_nothing_left_to_fill_in() {
        let is_placeholder = |word: &str| word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_uppercase());
        for language in Language::value_variants() {
            for parts in [Parts::Builder, Parts::Destination, Parts::Api, Parts::Answers] {
                let (files, part) = (files("acme", *language, parts).unwrap(), parts.worlds()[0]);
                for (path, text) in &files {
                    assert_eq!(text.split('@').find(|word| is_placeholder(word)), None, "{}", path.display());
                }
                let lines = files[&PathBuf::from(source(*language, part))].lines().filter(|line| !line.is_empty());
                assert!(lines.count() <= 50, "{language:?} {part:?}");
                let of_others =
                    |path: &PathBuf| World::ALL.iter().any(|one| *one != part && path.starts_with(one.name()));
                assert!(!files.keys().any(of_others), "{language:?} {part:?}");
                waybill_bundle::Manifest::parse(&files[&PathBuf::from("partner.toml")]).unwrap();
            }
        }
    }
}
