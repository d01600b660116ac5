//! Published vectors, keys as openssl writes them, and the limits.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use data_encoding::HEXLOWER;
use tokio_util::sync::CancellationToken;

use super::compute::{Inputs, compute};
use super::keys::{check_all, read_all};
use crate::transport::api::literal;
use crate::transport::recipe::SigningStep::{self, Body, Encode, Hash, Join, Sign, Text};
use crate::transport::recipe::{DigestAlgorithm, Recipe, TextEncoding};

/// Returns the last step's value. The key `k` has these settings and this secret, and the body comes in two parts.
fn follow(settings: &str, secret: &str, body: &str, steps: Vec<SigningStep>) -> Result<String, String> {
    let (folder, runtime) =
        (tempfile::tempdir().unwrap(), tokio::runtime::Builder::new_current_thread().build().unwrap());
    let (file, _entered) = (folder.path().join("key"), runtime.enter());
    std::fs::write(&file, secret).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    let written = toml::from_str(&format!("[k]\nkey_file = 'key'\nalgorithm = {settings}")).unwrap();
    let keys = read_all(&check_all(&written, folder.path()).map_err(|fault| fault.what)?)
        .map_err(|error| error.to_string())?;
    let mut recipe = Recipe::default();
    for step in steps {
        recipe.outputs = vec![("X".to_owned(), recipe.add(step)?)];
    }
    let body = <[&str; 2]>::from(body.split_at(body.len() / 2)).map(|part| literal(part.to_owned().into()));
    let (body_digests, abandoned) = (&mut BTreeMap::new(), CancellationToken::new());
    let computed =
        compute(&recipe, Inputs { keys: &keys, body: &body, is_body_secret: false, body_digests, abandoned });
    computed.map(|mut computed| computed.outputs.remove(0).1).map_err(|error| format!("{error:?}"))
}

fn signing(derivation: &str) -> Vec<SigningStep> {
    let derivation = derivation.split_terminator('/').map(str::to_owned).collect();
    vec![Body, Sign { value: 0, key: "k".to_owned(), derivation }, Encode(1, TextEncoding::Hex)]
}

fn openssl(folder: &Path, arguments: &str) -> String {
    let output =
        std::process::Command::new("/usr/bin/openssl").args(arguments.split(' ')).current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn signatures_and_digests_agree_with_published_vectors() {
    // These are the beginnings of the second cases of RFC 2202 and RFC 4231.
    for (settings, secret, expected) in [
        ("'hmac-sha1'", "Jefe", "effcdf6ae5eb2fa2d27416d5f184df9c"),
        ("'hmac-sha256'", "Jefe\r\n", "5bdcc146bf60754e6a042426089575c7"),
        ("'hmac-sha384'\nencoding = 'base64'", "SmVmZQ==\n", "af45d2e376484031617f78d2b58a6b1b"),
        ("'hmac-sha512'\nencoding = 'hex'", "4A656665", "164b7a7bfcf819e2e395fbe73b56e0a3"),
    ] {
        assert_eq!(&follow(settings, secret, "what do ya want for nothing?", signing("")).unwrap()[..32], expected);
    }
    // This is the example of AWS's guide to SigV4.
    let (aws, scope) = ("'hmac-sha256'\nprefix = 'AWS4'\nderivation_steps = 4", "20150830/us-east-1/iam/aws4_request");
    let text = format!(
        "AWS4-HMAC-SHA256\n20150830T123600Z\n{scope}\nf536975d06c0309214f805bb90ccff089219ecd68b2577efef23edd43b7e1a59"
    );
    assert_eq!(
        follow(aws, "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY", &text, signing(scope)).unwrap(),
        "5d672d79c15b13162d9279b0855cfba6789a8edb4c82c400e06b5924a6f2b5d7"
    );
    // RFC 1321 and FIPS 180 have these digests.
    for (algorithm, encoding, expected) in [
        (DigestAlgorithm::Md5, TextEncoding::Base64, "kAFQmDzST7DWlj99KOF/cg=="),
        (DigestAlgorithm::Sha1, TextEncoding::UpperHex, "A9993E364706816A"),
        (DigestAlgorithm::Sha256, TextEncoding::Base64Url, "ungWv48Bz-pBQUDeXa4iI7ADYaOWF3qctBD_YfIAFa0"),
        (DigestAlgorithm::Sha384, TextEncoding::Percent, "%CB%00u%3FE%A3"),
        (DigestAlgorithm::Sha512, TextEncoding::Hex, "ddaf35a193617aba"),
    ] {
        let steps = vec![
            Text("a".to_owned()),
            Body,
            Hash(1, algorithm),
            Join(vec![0, 1]),
            Hash(3, algorithm),
            Encode(4, encoding),
        ];
        let digest = follow("'hmac-sha256'", "unused", "bc", steps).unwrap();
        assert!(digest.starts_with(expected), "{digest}");
    }
}

#[test]
fn openssl_verifies_the_signatures_by_its_keys_and_an_unfit_key_is_explained() {
    let folder = tempfile::tempdir().unwrap();
    let (run, path) = (|arguments: &str| openssl(folder.path(), arguments), |name| folder.path().join(name));
    let sign = |algorithm: &str, key: &str| follow(&format!("'{algorithm}'"), key, "text", signing(""));
    std::fs::write(path("text"), "text").unwrap();
    for (making, algorithm, options) in [
        ("genrsa 2048", "rsa-sha256", " -digest sha256"),
        ("pkey -in key -traditional", "rsa-pss-sha512", " -digest sha512 -pkeyopt rsa_padding_mode:pss"),
        ("genpkey -algorithm ed25519", "ed25519", ""),
        ("ecparam -genkey -name secp384r1", "ecdsa-p384-sha384-der", " -digest sha384"),
        ("ecparam -genkey -name prime256v1", "ecdsa-p256-sha256-der", " -digest sha256"),
        ("pkey -in key", "ecdsa-p256-sha256-der", " -digest sha256"),
    ] {
        let key = run(making);
        std::fs::write(path("signature"), HEXLOWER.decode(sign(algorithm, &key).unwrap().as_bytes()).unwrap()).unwrap();
        std::fs::write(path("key"), key).unwrap();
        run(&format!("pkeyutl -verify -rawin -in text -inkey key -sigfile signature{options}"));
    }
    assert_eq!(sign("ecdsa-p256-sha256", &run("pkey -in key")).unwrap().len(), 2 * 64);
    for (making, algorithm, words) in [
        ("pkey -in key", "ecdsa-p384-sha384", "on that curve"),
        ("pkey -in key", "hmac-sha256", "needs a shared secret"),
        ("pkey -in key -pubout", "ecdsa-p256-sha256", "use the private key"),
        ("pkey -in key -aes128 -passout pass:word", "ecdsa-p256-sha256", "has a passphrase"),
        ("genrsa 1024", "rsa-sha256", "2048, 3072 or 4096 bits"),
    ] {
        let why = sign(algorithm, &run(making)).unwrap_err();
        assert!(why.contains(words), "{why}");
    }
}

#[test]
fn no_recipe_gives_a_key_or_passes_a_limit() {
    const DERIVED: &str = "'hmac-sha256'\nderivation_steps = 2";
    let text = |bytes| Text("x".repeat(bytes));
    for (steps, words) in [
        (signing(""), "`derivation_steps = 2`"),
        (signing("a"), "asks for 1"),
        (signing("a/b/c"), "asks for 3"),
        (signing("a/b")[..2].to_vec(), "raw bytes"),
        (vec![Text("a\r\nHost: other".to_owned())], "one line"),
        (vec![text(20_000)], "16 KiB"),
        (vec![text(600_000); 2], "1 MiB of text"),
        (vec![Body; 201], "200 sealed values"),
        (vec![Body, Join(vec![0; 9]), Hash(1, DigestAlgorithm::Md5)], "8 times"),
        (vec![Body, Join(vec![0; 40]), Join(vec![1; 40])], "1024 parts"),
        (vec![text(600_000), Join(vec![0; 200]), Encode(1, TextEncoding::Hex)], "64 MiB"),
    ] {
        let why = follow(DERIVED, "canary", "body", steps).unwrap_err();
        assert!(why.contains(words) && !why.contains("canary"), "{why}");
    }
    for (settings, words) in [
        (format!("{DERIVED}\n[plain]\nalgorithm = 'hmac-sha256'\nkey_file = './key'").as_str(), "the same secret"),
        ("'hmac-sha256'\nprefix = 'AWS4'", "needs `derivation_steps`"),
        ("'ed25519'\nencoding = 'hex'", "only for an HMAC key"),
    ] {
        let why = follow(settings, "canary", "body", signing("")).unwrap_err();
        assert!(why.contains(words), "{why}");
    }
}
