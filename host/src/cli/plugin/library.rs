//! The libraries for builders in JavaScript and Python. `plugin new` copies one into a bundle, where its author may reformat or
//! edit it. So a build never replaces the copy, and judges its age by the version in its first comment.

use std::path::Path;

use semver::Version;

/// Every copy has these words in its first comment. A file without them is the author's own.
const TITLE: &str = "Waybill's library for builders in";
/// These words precede the version of Waybill that last changed the library.
const BEFORE_VERSION: &str = "Library version:";
/// The first library did not state its version.
const FIRST: Version = Version::new(0, 6, 0);

#[derive(Clone, Copy)]
pub(super) struct Library {
    /// The name of the file in a builder's folder.
    pub name: &'static str,
    pub text: &'static str,
    language: &'static str,
    /// The gravest error of the first library.
    flaw: &'static str,
}

impl Library {
    pub const JAVASCRIPT: Self = Self {
        name: "waybill.js",
        text: include_str!("../../../../plugins/libraries/waybill.js"),
        language: "javascript",
        flaw: "It writes UTF-8 even if you give TextFile another encoding.",
    };
    pub const PYTHON: Self = Self {
        name: "waybill.py",
        text: include_str!("../../../../plugins/libraries/waybill.py"),
        language: "python",
        flaw: "Its row.float rounds large integers without an error.",
    };

    /// Returns a warning if the bundle's builder has an older copy of this library.
    pub fn warning(self, bundle: &Path) -> std::io::Result<Option<String>> {
        let Self { name, text, language, flaw } = self;
        let copy = match std::fs::read(bundle.join("builder").join(name)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            copy => copy?,
        };
        let versions = version_of(&String::from_utf8_lossy(&copy)).zip(version_of(text));
        Ok(versions.filter(|(theirs, ours)| theirs < ours).map(|(theirs, ours)| {
            let flaw = if theirs == FIRST { format!(" {flaw}") } else { String::new() };
            format!(
                "builder/{name} is the library of Waybill {theirs}, and lacks the corrections of {ours}.{flaw} To renew it, run \
                 `waybill plugin new fresh --language {language}` in a temporary directory, and copy fresh/builder/{name} over it."
            )
        }))
    }
}

fn version_of(library: &str) -> Option<Version> {
    let (_, rest) = library.split_once(TITLE)?;
    match rest.split_once(BEFORE_VERSION) {
        Some((_, stated)) => stated.split_whitespace().next()?.parse().ok(),
        None => Some(FIRST),
    }
}

#[cfg(test)]
mod tests {
    use sha2::Digest as _;
    use waybill_rules::job::facts::Sha256;

    use super::*;

    /// If you change a library, set the version in its first comment to the program's, and then update this test.
    #[test]
    fn a_changed_library_states_a_new_version() {
        for (library, version, digest) in
            [(Library::JAVASCRIPT, "0.7.0", "b0e7589acf83885c"), (Library::PYTHON, "0.7.0", "dcb9b51cac62b704")]
        {
            let actual = Sha256(sha2::Sha256::digest(library.text).into()).to_string();
            assert_eq!((version_of(library.text), &actual[..16]), (version.parse().ok(), digest), "{}", library.name);
        }
    }

    #[test]
    fn only_an_older_copy_gets_a_warning() {
        for library in [Library::JAVASCRIPT, Library::PYTHON] {
            let bundle = tempfile::tempdir().unwrap();
            assert_eq!(library.warning(bundle.path()).unwrap(), None);
            std::fs::create_dir(bundle.path().join("builder")).unwrap();
            let stating = |version: &str| format!("{TITLE} a language\n{BEFORE_VERSION} {version}\n");
            for (copy, is_older) in [
                (library.text.to_owned(), false),
                (library.text.replace('\n', "\r\n") + "an edit", false),
                ("a module of the author's own".to_owned(), false),
                (stating("10.0.0"), false),
                (stating("0.6.9"), true),
                (library.text.replace(BEFORE_VERSION, ""), true),
            ] {
                std::fs::write(bundle.path().join("builder").join(library.name), &copy).unwrap();
                assert_eq!(library.warning(bundle.path()).unwrap().is_some(), is_older, "{copy}");
            }
        }
    }
}
