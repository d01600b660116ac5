//! A manifest together with the files under its `[files]` and its members' `files`, each of which is the value of an option.

use std::collections::BTreeMap;
use std::path::Path;

use sha2::Digest as _;
use waybill_rules::job::facts::Sha256;

use crate::document::{Document, DocumentError};
use crate::files;
use crate::manifest::{FILE, Manifest};

/// The size limit of all files together. They are copied for each destination and each call of a plugin.
const TOGETHER_BYTES: usize = 4 << 20;

/// Reads a manifest and the files that it names. Also returns its digests with LF and with CRLF line ends.
pub fn parse_with_files(directory: &Path, text: &str) -> Result<(Manifest, Vec<String>), DocumentError> {
    let plain = text.replace("\r\n", "\n");
    let (mut manifest, mut contents) = (Manifest::parse(&plain)?, String::new());
    for OptionFile { member, option, file } in named(&plain) {
        let own = member.and_then(|index| manifest.members.get_mut(index));
        let options = own.map_or(&mut manifest.options, |member| &mut member.options);
        let content = if options.contains_key(&option) {
            Err(format!("is for `{option}`, which is under [options] too; keep one"))
        } else {
            read(directory, &file)
        };
        let content = content.and_then(|content| {
            let fits = contents.len() + content.len() <= TOGETHER_BYTES;
            fits.then_some(content).ok_or_else(|| "is too large: together, [files] can have at most 4 MiB".to_owned())
        });
        match content {
            Ok(content) => contents.extend(["\0", options.entry(option).or_insert(content)]),
            Err(why) => {
                let at = member.map(|index| index.to_string());
                let path: Vec<&str> = at.iter().flat_map(|at| ["member", at]).chain(["files", &option]).collect();
                return Err(Document::parse(FILE, text, true)?.fault(&path, format!("{file} {why}")));
            }
        }
    }
    for (index, answers) in manifest.answers.iter_mut().enumerate() {
        let Some(file) = &answers.signed_by else { continue };
        match read(directory, file) {
            Ok(keys) => contents.extend(["\0", answers.public_keys.insert(keys)]),
            Err(why) => {
                return Err(Document::parse(FILE, text, true)?
                    .fault(&["answers", &index.to_string(), "signed_by"], format!("{file} {why}")));
            }
        }
    }
    let digest = |text: &str| Sha256(sha2::Sha256::digest([text, &contents].concat()).into());
    manifest.sha256 = digest(text);
    Ok((manifest, vec![digest(&plain).to_string(), digest(&plain.replace('\n', "\r\n")).to_string()]))
}

/// The files that a host may read for this manifest. A manifest that cannot be read has none.
pub fn option_file_names(text: &str) -> Vec<String> {
    let all = text.parse::<toml::Table>().unwrap_or_default();
    let readers = all.get("answers").map(|one| one.as_array().map_or(std::slice::from_ref(one), Vec::as_slice));
    let signed_by =
        readers.into_iter().flatten().filter_map(|answers| answers.get("signed_by")?.as_str()).map(str::to_owned);
    named(text).into_iter().map(|one| one.file).chain(signed_by).filter(|name| is_allowed(name)).collect()
}

/// An option whose value is in a file.
struct OptionFile {
    /// The position of the member whose option it is.
    member: Option<usize>,
    option: String,
    file: String,
}

fn named(text: &str) -> Vec<OptionFile> {
    let all = text.parse::<toml::Table>().unwrap_or_default();
    let members = all.get("member").and_then(toml::Value::as_array).into_iter().flatten();
    let of_members = members.enumerate().map(|(index, member)| (Some(index), member.get("files")));
    let tables = [(None, all.get("files"))].into_iter().chain(of_members);
    let files = tables.flat_map(|(member, table)| {
        let files: BTreeMap<String, String> = table.and_then(|table| table.clone().try_into().ok()).unwrap_or_default();
        files.into_iter().map(move |(option, file)| OptionFile { member, option, file })
    });
    files.collect()
}

/// Plugins see these files, and operators keep secrets in the same directory. So only two endings are read.
fn is_allowed(file: &str) -> bool {
    !file.contains(['/', '\\'])
        && !file.starts_with('.')
        && Path::new(file).extension().is_some_and(|ending| ending == "j2" || ending == "asc")
}

fn read(directory: &Path, file: &str) -> Result<String, String> {
    let path = directory.join(file);
    // Orchestrators mount files as links to files of the same name.
    if !is_allowed(file) || path.canonicalize().is_ok_and(|target| !target.ends_with(file)) {
        return Err(
            "must be a file in the bundle's own directory whose name ends in .j2 (a template) or .asc (public keys)"
                .to_owned(),
        );
    }
    let bytes = files::read(&path, files::DOCUMENT_BYTES).map_err(|error| format!("cannot be read: {error}"))?;
    let text = waybill_rules::text::decode(&bytes).map_err(|fault| fault.to_string())?;
    if text.contains("PRIVATE KEY") {
        return Err("is a private key, which no plugin may see; a signing key is named in destinations.toml".to_owned());
    }
    Ok(text.replace("\r\n", "\n"))
}
