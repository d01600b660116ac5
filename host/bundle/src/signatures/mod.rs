//! Decides whether enough people have signed a bundle.
//!
//! A signed bundle has a list of its files with their digests, and beside it one OpenSSH signature of that list for each
//! key. All are plain files in the bundle's own directory, so that git and a Kubernetes `ConfigMap` can carry them.

mod allowed_signers;
mod list;
mod provenance;
mod signed;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use ssh_key::public::KeyData;
use ssh_key::{HashAlg, PublicKey, SshSig};
use time::OffsetDateTime;
use waybill_rules::text;

pub use self::allowed_signers::AllowedSigners;
pub use self::list::{FILE as LIST_FILE, FileList, as_text, covered, digest_of};
pub use self::provenance::{Trust, readable_part, signers_in};
pub use self::signed::{Signed, SignedCopy};
use crate::DestinationVersion;
use crate::error::BundleFault;
use crate::files::{self, ReadError, Reads};

/// OpenSSH binds a signature to its purpose with this word, so that a signed commit cannot pass for a signed bundle.
pub const NAMESPACE: &str = "waybill-bundle";
/// The most signers that a host can require, and that it records.
pub const MOST_SIGNERS: u8 = 5;
const MOST_SIGNATURE_FILES: usize = 50;
const SIGN: &str = "`waybill partner sign DIR --key KEY`";

/// Who may sign bundles, and how many of them must.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignaturePolicy {
    /// The file is read for each bundle, so that an edit needs no restart.
    pub allowed_signers: PathBuf,
    pub required: u8,
}

impl SignaturePolicy {
    /// Says why a host cannot start with this policy: it would protect nothing, or its file cannot be read.
    pub fn fault(&self, partners: &Path) -> Option<String> {
        if is_within(&self.allowed_signers, partners) {
            return Some(format!(
                "{} is in the partners directory, so whoever can edit a bundle could add a signer; move it out",
                self.allowed_signers.display()
            ));
        }
        self.read_signers().err()
    }

    /// Fails if the file cannot be read, or is empty. It blocks.
    pub fn read_signers(&self) -> Result<AllowedSigners, String> {
        let file = self.allowed_signers.display();
        let bytes = std::fs::File::open(&self.allowed_signers).and_then(text::bounded);
        let bytes = bytes.map_err(|error| format!("the allowed signers in {file} cannot be read ({error})"))?;
        // OpenSSH does not mind the encoding of a comment.
        let text = text::from_utf8_or_marked(&bytes);
        let allowed = AllowedSigners::parse(&text);
        if allowed == AllowedSigners::default() { Err(format!("{file} lists no signers")) } else { Ok(allowed) }
    }

    /// Describes the first line of the file that cannot be read.
    pub fn damage_of(&self, allowed: &AllowedSigners) -> Option<String> {
        let (first, others) = allowed.damaged.split_first()?;
        let others = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
        Some(format!("{} has a line that is ignored{others}: {first}", self.allowed_signers.display()))
    }

    /// Says that no bundle can get enough signatures, if that is so.
    pub fn shortage_of(&self, allowed: &AllowedSigners) -> Option<String> {
        let (people, file) = (allowed.people().len(), self.allowed_signers.display());
        (people < self.required.into()).then(|| {
            format!(
                "{} people must sign, but {file} allows only {people}; lines that share a name or a key are one person",
                self.required
            )
        })
    }

    /// Verifies that enough people have signed exactly the bytes in `reads`, from which these destinations were loaded.
    pub fn verify<'a>(
        &self,
        bundle: &Path,
        reads: &Reads,
        destinations: impl IntoIterator<Item = &'a DestinationVersion>,
        now: OffsetDateTime,
    ) -> Result<Signed, BundleFault> {
        let signed = check_trust_files(bundle, destinations).and_then(|()| {
            let (list, signed) = self.signed_list(bundle, now)?;
            compare(bundle, &list, reads).map(|()| signed)
        });
        signed.map_err(|what| BundleFault::OnRecord { what })
    }

    /// Returns the bundle's list and its signers, if there are enough of them.
    fn signed_list(&self, bundle: &Path, now: OffsetDateTime) -> Result<(FileList, Signed), String> {
        let (allowed, required) = (self.read_signers()?, usize::from(self.required));
        let text = FileList::read_text(bundle).map_err(|error| match error {
            ReadError::Io(error) if error.kind() == ErrorKind::NotFound => {
                let who = if required == 1 { "one person".to_owned() } else { format!("{required} people") };
                format!("it is not signed; have {who} sign it with {SIGN}")
            }
            error => format!("{LIST_FILE} cannot be read ({error})"),
        })?;
        let Some(list) = FileList::parse(&text) else {
            return Err(format!("{LIST_FILE} is damaged; have the bundle signed again with {SIGN}"));
        };
        if list.is_from_the_future(now) {
            let at = list::format_time(list.created);
            return Err(format!(
                "{LIST_FILE} is dated {at}; correct the signer's clock, delete that file, and have the bundle signed again"
            ));
        }
        let (mut signers, mut keys, mut ignored) = (BTreeSet::new(), Vec::new(), String::new());
        let names = signature_files(bundle).map_err(|error| format!("its directory cannot be read ({error})"))?;
        for name in names.iter().take(MOST_SIGNATURE_FILES) {
            match signer_of(&bundle.join(name), &text, &allowed, list.created..now) {
                Ok((person, key)) => {
                    // A job records only the first keys, so they should be those of different people.
                    if signers.insert(person) {
                        keys.insert(signers.len() - 1, key);
                    } else {
                        keys.push(key);
                        ignored += &format!("; {name} is a second signature of {person}");
                    }
                }
                Err(why) => ignored += &format!("; {name} {why}"),
            }
        }
        let signers: Vec<_> = signers.into_iter().take(MOST_SIGNERS.into()).map(str::to_owned).collect();
        if signers.len() >= required {
            let (copy, files) = (SignedCopy::of(&list), list.digest_of_files());
            return Ok((list, Signed { signers, copy, files, keys, verified_at: now }));
        }
        let by = if signers.is_empty() { String::new() } else { format!(", by {}", signers.join(", ")) };
        let count = signers.len();
        let first =
            if allowed.damaged.is_empty() { "" } else { "correct the damaged line of the allowed signers, or " };
        Err(format!(
            "it has {count} of {required} required signatures{by}{ignored}; {first}have another person review this copy, and sign it with {SIGN}"
        ))
    }
}

/// The person and the key whose valid signature of the list is in this file, or else why it does not count.
fn signer_of<'a>(
    file: &Path,
    list: &str,
    allowed: &'a AllowedSigners,
    period: Range<OffsetDateTime>,
) -> Result<(&'a str, KeyData), String> {
    let bytes = files::read(file, files::DOCUMENT_BYTES).map_err(|error| format!("cannot be read ({error})"))?;
    let signature = parse_signature(&bytes).ok_or("is not an SSH signature")?;
    let key = PublicKey::from(signature.public_key().clone());
    let person = allowed.person(key.key_data(), &period);
    let person =
        person.map_err(|why| format!("was made with the key {}, which {why}", key.fingerprint(HashAlg::Sha256)))?;
    match key.verify(NAMESPACE, list.as_bytes(), &signature) {
        Ok(()) => Ok((person, key.key_data().clone())),
        Err(_) => Err(format!(
            "has the key of {person}, but is not a valid signature of this {LIST_FILE}, so it may come from an earlier version or a separate copy"
        )),
    }
}

fn parse_signature(bytes: &[u8]) -> Option<SshSig> {
    SshSig::from_pem(as_text(bytes)?.trim()).ok()
}

/// Fails if a file that was read is not the listed one, or if a listed file is gone.
fn compare(bundle: &Path, list: &FileList, reads: &Reads) -> Result<(), String> {
    let differs = |name: &str, how: &str| {
        format!("{name} {how} since the bundle was signed; undo that, or have the change signed with {SIGN}")
    };
    let mut unread = list.files.clone();
    for (name, bytes) in covered(bundle, reads) {
        match list.files.get(&name) {
            None => return Err(differs(&name, "has been added")),
            Some(signed) if *signed != digest_of(bytes) => return Err(differs(&name, "has changed")),
            Some(_) => unread.remove(&name),
        };
    }
    // Listed files that were not read must be unchanged too. For example, a host does not read the calendar of a
    // destination that belongs to another environment.
    for (name, signed) in unread {
        let path = bundle.join(&name);
        match files::read(&path, files::limit(&path)) {
            Ok(bytes) if digest_of(&bytes) == signed => {}
            Ok(_) => return Err(differs(&name, "has changed")),
            Err(_) => return Err(differs(&name, "has been removed or become unreadable")),
        }
    }
    Ok(())
}

/// The files that say which server to trust or which database to read, and a directory that receives files, are opened for each delivery, long after
/// the signatures were verified. So they must be out of the reach of whoever can edit a bundle.
pub fn check_trust_files<'a>(
    bundle: &Path,
    destinations: impl IntoIterator<Item = &'a DestinationVersion>,
) -> Result<(), String> {
    let mut files = destinations.into_iter().flat_map(|one| &one.trust_files);
    match files.find(|(_, file)| is_within(&bundle.join(file), &bundle.join(".."))) {
        None => Ok(()),
        Some((key, file)) => Err(format!(
            "`{key}` names {file}, which signatures cannot protect, because it is opened for each delivery; move it out of \
             the partners directory, and give its full path"
        )),
    }
}

/// True if the path leads through the directory as it is written, or ends there once its links are followed.
fn is_within(path: &Path, directory: &Path) -> bool {
    let resolved = path.canonicalize().and_then(|path| Ok(path.starts_with(directory.canonicalize()?)));
    without_dots(path).starts_with(without_dots(directory)) || resolved.unwrap_or(false)
}

fn without_dots(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in std::path::absolute(path).as_deref().unwrap_or(path).components() {
        if part == Component::ParentDir {
            plain.pop();
        } else {
            plain.push(part);
        }
    }
    plain
}

/// The sorted names of the signatures in a bundle.
pub fn signature_files(bundle: &Path) -> std::io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(bundle)? {
        names.extend(entry?.file_name().into_string().ok().filter(|name| is_signature_file(name)));
    }
    names.sort();
    Ok(names)
}

fn is_signature_file(name: &str) -> bool {
    name.starts_with("signed-files.") && Path::new(name).extension().is_some_and(|ending| ending == "sig")
}

/// The name of the file for this signature, which is the same for all signatures of one key.
pub fn file_name_for(signature: &[u8]) -> Option<String> {
    let fingerprint = parse_signature(signature)?.public_key().fingerprint(HashAlg::Sha256);
    let start = fingerprint.as_bytes().first_chunk()?;
    Some(format!("signed-files.{:016x}.sig", u64::from_be_bytes(*start)))
}
