//! The SSH algorithms that the host offers. Old ones come last, and only if `old_algorithms` names them.

use russh::keys::Algorithm;
use russh::{Preferred, cipher, compression, kex, mac};

/// What `old_algorithms` can name. `ssh-rsa` is about our own signature: RSA host keys are always accepted.
pub const OLD_ALGORITHMS: [&str; 11] = [
    "diffie-hellman-group14-sha1",
    "diffie-hellman-group-exchange-sha1",
    "diffie-hellman-group1-sha1",
    "aes256-cbc",
    "aes192-cbc",
    "aes128-cbc",
    "3des-cbc",
    "hmac-sha1-etm@openssh.com",
    "hmac-sha1",
    "ssh-dss",
    "ssh-rsa",
];

/// Curves come first, because they are fast. The group exchange comes last, because servers differ in the sizes that
/// they accept.
const KEY_EXCHANGES: &[kex::Name] = &[
    kex::MLKEM768X25519_SHA256,
    kex::CURVE25519,
    kex::CURVE25519_PRE_RFC_8731,
    kex::ECDH_SHA2_NISTP256,
    kex::ECDH_SHA2_NISTP384,
    kex::ECDH_SHA2_NISTP521,
    kex::DH_G16_SHA512,
    kex::DH_G15_SHA512,
    kex::DH_G14_SHA256,
    kex::DH_G17_SHA512,
    kex::DH_G18_SHA512,
    kex::DH_GEX_SHA256,
];
const EXTENSIONS: [kex::Name; 2] = [kex::EXTENSION_SUPPORT_AS_CLIENT, kex::EXTENSION_OPENSSH_STRICT_KEX_AS_CLIENT];

/// AES-GCM comes first, because it is the fastest with the processor's AES instructions.
const CIPHERS: &[cipher::Name] = &[
    cipher::AES_256_GCM,
    cipher::AES_128_GCM,
    cipher::CHACHA20_POLY1305,
    cipher::AES_256_CTR,
    cipher::AES_192_CTR,
    cipher::AES_128_CTR,
];

pub(super) fn offered(old: &[String]) -> Preferred {
    let mut all = Preferred {
        kex: KEY_EXCHANGES.into(),
        cipher: CIPHERS.into(),
        compression: vec![compression::NONE].into(),
        ..Preferred::DEFAULT
    };
    for name in OLD_ALGORITHMS.into_iter().filter(|name| old.iter().any(|allowed| allowed == name)) {
        all.kex.to_mut().extend(kex::Name::try_from(name));
        all.cipher.to_mut().extend(cipher::Name::try_from(name));
        all.mac.to_mut().extend(mac::Name::try_from(name));
        all.key.to_mut().extend((name == "ssh-dss").then_some(Algorithm::Dsa));
    }
    all.kex.to_mut().extend(EXTENSIONS);
    all
}

/// The error text for a server that offers only the algorithms `theirs`.
pub(super) fn advice(theirs: &[String]) -> String {
    let next = OLD_ALGORITHMS.into_iter().find(|name| theirs.iter().any(|its| its == name)).map_or_else(
        || "Waybill supports none of them; ask the partner to enable another".to_owned(),
        |name| format!("ask the partner for a current one, or add \"{name}\" to `old_algorithms` in destinations.toml"),
    );
    format!("we have no algorithm in common: it offers {}; {next}", theirs.join(", "))
}
