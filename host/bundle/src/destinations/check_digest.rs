//! The digest of what a server check depends on: the server's address and the folders that are used there.
//!
//! A stored check stays valid while the destination has the same digest. The contract is left out, because the check's
//! findings are always compared with the current contract.

use std::collections::BTreeSet;

use serde::Serialize;
use sha2::Digest as _;
use waybill_remote::Account;
use waybill_rules::job::contract::Acknowledgment;
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::names::{NamePattern, Parts};

use crate::manifest::member_names::asks_for_zip;
use crate::manifest::{Manifest, NamePatterns};

impl NamePatterns {
    /// True if temporary and final names lie in the same folder, as their patterns say.
    pub fn one_folder(&self) -> bool {
        let folder = |pattern: &NamePattern| pattern.to_string().rsplit_once('/').map(|(folder, _)| folder.to_owned());
        // `{final}` at the beginning stands for the whole name, its folder too.
        let temporary = self.temporary.to_string();
        temporary.starts_with("{final}") || folder(&self.temporary) == folder(&self.final_name)
    }
}

impl Manifest {
    /// The folders of the partner's acknowledgments, except those that depend on the delivery.
    pub fn answers_folders(&self) -> BTreeSet<String> {
        let finals = self.final_patterns(asks_for_zip(self.options.iter()));
        finals.iter().flat_map(|final_name| self.answers_folders_of(final_name)).collect()
    }

    fn answers_folders_of(&self, final_name: &NamePattern) -> BTreeSet<String> {
        // This character occurs in no real name. It marks the parts that depend on the delivery.
        const VARIABLE: &str = "\u{1}";
        let final_name = final_name.to_string();
        let folder = final_name.rsplit_once('/').map(|(folder, _)| folder);
        let final_name = match folder {
            Some(folder) if !folder.contains(['{', '*']) => format!("{folder}/{VARIABLE}"),
            Some(_) => format!("{VARIABLE}/{VARIABLE}"),
            None => VARIABLE.to_owned(),
        };
        let parts = Parts { key: VARIABLE, attempt: VARIABLE, final_name: &final_name };
        let names = self.contract.acknowledgment.iter().flat_map(Acknowledgment::names);
        let folders = names.map(|(_, name)| name.folder(parts).to_string());
        let fixed = folders.filter(|folder| !folder.contains(VARIABLE) && !folder.contains('*'));
        fixed.map(|folder| if folder.is_empty() { ".".to_owned() } else { folder }).collect()
    }
}

#[derive(Serialize)]
struct Digested<'a> {
    endpoint: &'a serde_json::Value,
    /// Identifies the account if the endpoint does not.
    account: Option<&'a str>,
    names: [String; 2],
    answers: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    member_folders: BTreeSet<&'a str>,
}

pub(crate) fn digest(manifest: &Manifest, account: &Account) -> Result<String, serde_json::Error> {
    let (endpoint, account) = (&account.facts().digested, account.facts().checked_identity.as_deref());
    let names = [manifest.names.final_name.to_string(), manifest.names.temporary.to_string()];
    let member_folders =
        manifest.members().iter().filter_map(|one| Some(one.name.as_str().rsplit_once('/')?.0)).collect();
    canonical_digest(&Digested { endpoint, account, names, answers: manifest.answers_folders(), member_folders })
}

/// The SHA-256 of a value's JSON, with sorted keys.
pub(crate) fn canonical_digest(value: &impl Serialize) -> Result<String, serde_json::Error> {
    // `Value` keeps objects in a sorted map.
    let json = serde_json::to_string(&serde_json::to_value(value)?)?;
    Ok(Sha256(sha2::Sha256::digest(json.as_bytes()).into()).to_string())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use waybill_remote::{DirectoryEndpoint, Endpoint, SecretRef, SftpEndpoint};

    use super::*;

    fn manifest(more: &str) -> Manifest {
        Manifest::parse(&format!("partner = 'acme'\nrevision = 1\n{more}")).unwrap()
    }

    fn sftp() -> SftpEndpoint {
        SftpEndpoint {
            host: "sftp.acme.example".to_owned(),
            port: 22,
            user: "us".to_owned(),
            directory: "in".to_owned(),
            host_keys: vec!["ssh-ed25519 AAAA".to_owned()],
            secret: SecretRef::KeyFile(PathBuf::from("/id")),
        }
    }

    #[test]
    fn del_05_the_folders_of_answers_are_those_in_which_they_will_lie() {
        let folders = |final_name: &str, name: &str| {
            let manifest = manifest(&format!(
                "[names]\nfinal = '{final_name}'\n[contract.acknowledgment]\naccept_name = '{name}'\nperiod_seconds = 60\n"
            ));
            Vec::from_iter(manifest.answers_folders()).join(" and ")
        };
        for (final_name, name, lie) in [
            ("{key}.csv", "{final}.ok", "."),
            ("in/{key}.csv", "{final}.ok", "in"),
            ("in/{key}.csv", "{final.stem}.ok", "in"),
            ("in/{key}.csv", "answers/{final}.ok", "answers/in"),
            ("in/{key}.csv", "answers/{final.name}.ok", "answers"),
            ("in/{key}.csv", "answers/{key}/ok", ""),
            ("{key}/a.csv", "answers/{final}.ok", ""),
            ("{key}/a.csv", "answers/{key}.ok", "answers"),
        ] {
            assert_eq!(folders(final_name, name), lie, "{final_name}, {name}");
        }
    }

    const PLAIN: &str = "[names]\nfinal = '{key}.csv'\n";

    #[test]
    fn plg_01_a_check_is_valid_only_for_the_same_server_account_and_names() {
        let digest = |more: &str, endpoint: Endpoint| digest(&manifest(more), &Account::plain(&endpoint)).unwrap();
        let made = digest(PLAIN, Endpoint::Sftp(sftp()));
        let same = [
            digest(PLAIN, Endpoint::Sftp(SftpEndpoint { secret: SecretRef::KeyEnv("KEY".to_owned()), ..sftp() })),
            digest("[names]\nfinal = '{key}.csv'\n[contract]\npublishes_whole = true\n", Endpoint::Sftp(sftp())),
        ];
        assert!(same.iter().all(|same| *same == made), "a rotated key, or another word of the contract");
        let of = |text: &str| text.to_owned();
        let others = [
            digest(PLAIN, Endpoint::Sftp(SftpEndpoint { host: of("b.example"), ..sftp() })),
            digest(PLAIN, Endpoint::Sftp(SftpEndpoint { port: 2222, ..sftp() })),
            digest(PLAIN, Endpoint::Sftp(SftpEndpoint { user: of("them"), ..sftp() })),
            digest(PLAIN, Endpoint::Sftp(SftpEndpoint { directory: of("out"), ..sftp() })),
            digest(PLAIN, Endpoint::Sftp(SftpEndpoint { host_keys: vec![of("ssh-ed25519 BBBB")], ..sftp() })),
            digest(PLAIN, Endpoint::Directory(DirectoryEndpoint { path: PathBuf::from("/in"), marker: None })),
            digest("[names]\nfinal = 'new/{key}.csv'\n", Endpoint::Sftp(sftp())),
            digest("[names]\nfinal = '{key}.csv'\ntemporary = 'tmp/{attempt}'\n", Endpoint::Sftp(sftp())),
            digest(
                "[names]\nfinal = '{key}.csv'\n[contract.acknowledgment]\nname = 'answers/{key}.ack'\naccept = 'ok'\nperiod_seconds = 60\n",
                Endpoint::Sftp(sftp()),
            ),
        ];
        assert!(others.iter().all(|other| *other != made), "{others:?}");
    }
}
