use std::path::PathBuf;

use waybill_remote::{DirectoryEndpoint, Endpoint, SecretRef};
use waybill_rules::job::facts::Sha256;

use super::*;
use crate::{BundleFault, DatabaseFacts, DestinationList, DestinationTexts, Manifest};

const ONE: &str = "[[destination]]\n\
    id = '018f0000-0000-7000-8000-000000000001'\n\
    name = 'Acme production'\n\
    tenant = '018f0000-0000-7000-8000-0000000000aa'\n\
    host = 'sftp.acme.example'\n\
    user = 'us'\n\
    directory = 'in'\n\
    host_keys = ['SHA256:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA']\n\
    key_file = 'id'\n";
const QUERY: &str =
    "[destination.queries.contacts]\nsql = 'select 1 where t = :tenant::uuid'\nurl_env = 'CONTACTS_URL'\n";

fn read(text: &str) -> Result<Vec<DestinationEntry>, DocumentError> {
    let mut list = parse_for(&DestinationTexts { main: text.to_owned(), ..DestinationTexts::default() }, None)?;
    match list.refused.pop().map(|refused| refused.fault) {
        None => Ok(list.entries),
        Some(BundleFault::Document(error)) => Err(error),
        Some(other) => panic!("{other}"),
    }
}

pub(super) fn parse_for(
    texts: &DestinationTexts,
    database: Option<&DatabaseFacts>,
) -> Result<DestinationList, DocumentError> {
    let manifest = Manifest::parse(
        "partner = 'acme'\nrevision = 1\n[names]\nfinal = '{key}.csv'\n[options]\nseparator = ';'\nheader = 'yes'\n",
    )
    .unwrap();
    let shared = BundleFacts {
        spellings: Vec::new(),
        manifest: &manifest,
        builder: Sha256([1; 32]),
        member_builders: BTreeMap::new(),
        destination: Sha256([2; 32]),
        readers: Vec::new(),
        directory: Path::new("/partners/acme"),
    };
    list::parse(texts, &shared, database)
}

#[test]
fn a_destination_is_read_with_defaults_and_merged_settings() {
    let text = format!("{ONE}[destination.settings]\nheader = 'no'\n{QUERY}");
    let one = &read(&text).unwrap()[0];
    let Endpoint::Sftp(endpoint) = &one.account.to_endpoint().0 else { panic!("{}", one.account) };
    assert_eq!((endpoint.port, one.account.to_string().as_str()), (22, "us@sftp.acme.example:22, in"));
    assert!(matches!(&endpoint.secret, SecretRef::KeyFile(path) if path == Path::new("/partners/acme/id")));
    assert_eq!(one.settings, [("header".to_owned(), "no".to_owned()), ("separator".to_owned(), ";".to_owned())]);
    assert_eq!(one.queries.keys().collect::<Vec<_>>(), ["contacts"]);
}

const OUTBOX: &str = "[[destination]]\n\
    id = '018f0000-0000-7000-8000-000000000001'\n\
    name = 'Acme share'\n\
    tenant = '018f0000-0000-7000-8000-0000000000aa'\n\
    path = '/srv/outbox'\n";

#[test]
fn a_directory_of_this_machine_is_a_destination_too() {
    let one = |text: &str| read(text).unwrap()[0].clone();
    let plain = one(OUTBOX);
    let path = PathBuf::from("/srv/outbox");
    assert_eq!(
        plain.account.to_endpoint().0,
        Endpoint::Directory(DirectoryEndpoint { path: path.clone(), marker: None })
    );
    let marked = one(&format!("{OUTBOX}marker = '.mounted'\n"));
    let marker = Some(".mounted".to_owned());
    assert_eq!(marked.account.to_endpoint().0, Endpoint::Directory(DirectoryEndpoint { path, marker }));
    let elsewhere = one(&OUTBOX.replace("outbox", "other"));
    assert_ne!(plain.digests.settings, marked.digests.settings);
    assert_ne!(plain.digests.settings, elsewhere.digests.settings);
    // Final names are told apart by the directory, not by its server.
    assert_eq!(plain.account.facts().server, elsewhere.account.facts().server);
}

const BUCKET: &str = "[[destination]]\n\
    id = '018f0000-0000-7000-8000-000000000001'\n\
    name = 'Acme bucket'\n\
    tenant = '018f0000-0000-7000-8000-0000000000aa'\n\
    bucket = 'deliveries'\n\
    region = 'eu-central-1'\n\
    access_key_env = 'ACME_ACCESS_KEY'\n\
    secret_key_file = 'secret_key'\n\
    prefix = 'in/'\n";

#[test]
fn a_bucket_of_an_object_store_is_a_destination_too() {
    let one = |text: &str| read(text).unwrap()[0].clone();
    let amazons = one(BUCKET);
    let Endpoint::Objects(endpoint) = &amazons.account.to_endpoint().0 else { panic!("{}", amazons.account) };
    assert_eq!(endpoint.secret_key, SecretRef::StoreKeyFile(PathBuf::from("/partners/acme/secret_key")));
    assert_eq!(amazons.account.to_string(), "https://s3.eu-central-1.amazonaws.com/deliveries/in");
    assert_eq!(amazons.account.facts().server, "https://s3.eu-central-1.amazonaws.com/deliveries");
    let stored = BUCKET.replace("region = 'eu-central-1'", "store = 'https://Store.example:443/'");
    assert_eq!(one(&stored).account.facts().server, "https://store.example/deliveries");
    // The digest covers everything but the two keys and the CA file.
    let rotated = BUCKET.replace("'secret_key'", "'other'").replace("ACME_ACCESS_KEY", "OTHER");
    let vouched = one(&format!("{rotated}ca_file = 'house.pem'\n"));
    assert_eq!(vouched.digests.settings, amazons.digests.settings);
    let Endpoint::Objects(endpoint) = &vouched.account.to_endpoint().0 else { panic!("{}", vouched.account) };
    assert_eq!(endpoint.ca_file.as_deref(), Some(Path::new("/partners/acme/house.pem")));
    for changed in [
        stored,
        BUCKET.replace("'deliveries'", "'other'"),
        BUCKET.replace("eu-central-1", "eu-west-1"),
        BUCKET.replace("'in/'", "'out/'"),
    ] {
        assert_ne!(one(&changed).digests.settings, amazons.digests.settings, "{changed}");
    }
}

#[test]
fn a_transport_gives_the_digests_what_it_always_gave() {
    let digested = |text: &str| read(text).unwrap()[0].account.facts().digested.clone();
    let key = "SHA256:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    assert_eq!(
        serde_json::json!([digested(ONE), digested(OUTBOX), digested(BUCKET)]),
        serde_json::json!([
            { "host": "sftp.acme.example", "port": 22, "user": "us", "directory": "in", "host_keys": [key] },
            { "path": "/srv/outbox", "marker": null },
            { "store": "https://s3.eu-central-1.amazonaws.com", "region": "eu-central-1", "bucket": "deliveries", "prefix": "in" },
        ])
    );
}

#[test]
fn the_settings_digest_covers_what_matters_and_no_secret() {
    let digest = |text: &str| read(text).unwrap()[0].digests.settings.clone();
    let base = digest(ONE);
    assert_eq!(base, digest(&ONE.replace("key_file = 'id'", "password_env = 'ACME'")));
    for changed in [
        ONE.replace("'in'", "'out'"),
        ONE.replace("AAAA", "BBBB"),
        format!("{ONE}[destination.settings]\nheader = 'no'\n"),
        format!("{ONE}{QUERY}"),
    ] {
        assert_ne!(base, digest(&changed), "{changed}");
    }
}

#[test]
fn each_error_has_its_line_and_fix_and_omits_the_value() {
    let second = ONE.replace("Acme production", "Acme test");
    let keys = |list: &str| ONE.replace("['SHA256:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA']", list);
    let ftps =
        OUTBOX.replace("path = '/srv/outbox'", "ftps_host = 'h'\nuser = 'u'\ndirectory = '.'\npassword_env = 'P'");
    let azure = OUTBOX.replace("path = '/srv/outbox'", "container = 'inbox'\naccount = 'acme'\nsas_token_env = 'T'");
    let cases: &[(String, usize, &str)] = &[
        (String::new(), 1, "`destination` is missing"),
        (format!("{ONE}password = 'hunter2'\n"), 10, "password_file"),
        (format!("{ONE}key = 'hunter2'\n"), 10, "key_file"),
        (ONE.replace("key_file = 'id'\n", ""), 6, "one of key_file"),
        (format!("{ONE}key_env = 'hunter2'\n"), 10, "keep either"),
        (keys("[]"), 8, "ssh-keyscan"),
        (ONE.replace("'Acme production'", "\"hunter2\\nready\""), 3, "a single line"),
        (ONE.replace("'Acme production'", "\"hunter2\\u0000\""), 3, "U+0000"),
        (format!("{BUCKET}store = 'http://[::1]'\nca_file = 'hunter2'\n"), 11, "with an `https://` address"),
        (
            keys("['SHA256:replace this with hunter2']"),
            8,
            "placeholder of destinations.example.toml; get it with `ssh-keyscan",
        ),
        (keys("['MD5:hunter2']"), 8, "SHA256"),
        (keys("[\n'SHA256:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA',\n'hunter2']"), 10, "host key 2 is neither"),
        (format!("{ONE}port = 'hunter2'\n"), 10, "`destination.port` must be a whole number"),
        (
            format!("{ONE}[destination.jump]\nhost = 'j'\nuser = 'u'\nkey_file = 'k'\nhost_keys = ['hunter2']\n"),
            14,
            "host key 1",
        ),
        (format!("{ONE}[destination.jump]\nhost = 'j'\n"), 10, "`user` is missing"),
        (format!("{OUTBOX}proxy = 'http://hunter2'\n"), 6, "makes this a directory on this machine"),
        (format!("{ftps}host_keys = ['hunter2']\n"), 9, "`ftps_host` makes this an FTPS server"),
        (format!("{ftps}pinned_certificates = ['hunter2']\n"), 9, "certificate 1 is not a SHA-256"),
        (format!("{ftps}pinned_certificates = []\nca_file = 'hunter2'\n"), 10, "keep either `ca_file`"),
        (ftps.replace("password_env = 'P'\n", ""), 6, "set password_file"),
        (format!("{ONE}usr = 'x'\n"), 10, "did you mean `user`"),
        (format!("{ONE}{second}"), 11, "give each its own"),
        (format!("{ONE}{}", QUERY.replace(" where t = :tenant::uuid", "")), 11, ":tenant"),
        (
            format!("{ONE}{}", QUERY.replace("url_env = 'CONTACTS_URL'", "url = 'postgres://u:hunter2@db/x'")),
            10,
            "url_file",
        ),
        (format!("{ONE}{}", QUERY.replace("url_env = 'CONTACTS_URL'\n", "")), 10, "has no database"),
        (ONE.replace("-0000000000aa", ""), 4, "`destination.tenant` must be a UUID"),
        (format!("{ONE}[destination.settings]\nheader = true\n"), 11, "in quotes"),
        (format!("{ONE}[[destination.rules]]\n"), 10, "write `[destination.rules]`"),
        (ONE.replace("host = 'sftp.acme.example'\n", ""), 1, "`host` is missing"),
        (ONE.replace("user = 'us'\n", ""), 1, "`user` is missing"),
        (format!("{ONE}path = '/hunter2'\n"), 10, "keep either `host`"),
        (format!("{ONE}marker = 'hunter2'\n"), 10, "remove it"),
        (OUTBOX.replace("/srv/outbox", "hunter2"), 5, "absolute"),
        (format!("{OUTBOX}user = 'hunter2'\n"), 6, "`user` is for an SFTP server"),
        (format!("{OUTBOX}marker = '../hunter2'\n"), 6, "name of a file"),
        (format!("{OUTBOX}region = 'hunter2'\n"), 6, "`region` is for an object store"),
        (format!("{BUCKET}secret_key = 'hunter2'\n"), 10, "secret_key_file"),
        (format!("{BUCKET}host = 'hunter2'\n"), 5, "`bucket`"),
        (format!("{BUCKET}part_mib = 4\n"), 10, "from 5 to 4000"),
        (format!("{azure}sas_token = 'hunter2'\n"), 8, "sas_token_file"),
        (format!("{azure}account_key_env = 'hunter2'\n"), 5, "exactly one of sas_token_file"),
        (format!("{azure}store = 'https://acme.example/inbox?sig=hunter2'\n"), 8, "only the account's name"),
        (azure.replace("'acme'", "'hunter2.blob.example'"), 6, "just the storage account's name"),
        (format!("{BUCKET}port = 22\n"), 10, "`port` is for an SFTP server"),
        (format!("{BUCKET}access_key_file = 'hunter2'\n"), 5, "keep either access_key_file"),
        (BUCKET.replace("secret_key_file = 'secret_key'\n", ""), 5, "secret_key_file or secret_key_env"),
        (BUCKET.replace("region = 'eu-central-1'\n", ""), 5, "`region` is missing"),
        (BUCKET.replace("'eu-central-1'", "'hunter2/'"), 6, "name of a region"),
        (BUCKET.replace("'deliveries'", "'hunter2/in'"), 5, "just the bucket's name"),
        (format!("{BUCKET}store = 'http://hunter2'\n"), 10, "only for a store on this machine"),
        (format!("{BUCKET}store = 'https://u:hunter2@store.example'\n"), 10, "nothing else"),
        (BUCKET.replace("'in/'", "'/hunter2'"), 9, "folder within the bucket"),
        (format!("{BUCKET}store = 'http://[::1]'\nca_file = 'hunter2'\n"), 11, "with an `https://` address"),
    ];
    for (text, line, part) in cases {
        let error = read(text).unwrap_err();
        assert!(error.line == *line && error.what.contains(part), "{error}\nfor\n{text}");
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

#[test]
fn an_unchanged_copy_of_the_example_is_recognized() {
    let template = include_str!("../../../src/cli/plugin/template/destinations.example.toml")
        .replace("@ID@", "018f0000-0000-7000-8000-000000000001")
        .replace("@ACCOUNT@", include_str!("../../../src/cli/plugin/template/account.toml"))
        .replace("@PARTNER@", "acme");
    let error = read(&template).unwrap_err();
    assert!(error.line == 14 && error.what.contains("placeholder") && error.what.contains("ssh-keyscan"), "{error}");
}
