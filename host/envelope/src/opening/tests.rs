//! Opens messages that GnuPG has made.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::process::Command;

use super::*;

struct Gpg(PathBuf);

impl Gpg {
    fn new() -> Self {
        let home = std::env::temp_dir().join(format!("waybill-opening-{}", std::process::id()));
        std::fs::DirBuilder::new().mode(0o700).create(&home).unwrap();
        std::fs::write(home.join("gpg-agent.conf"), "s2k-count 65536").unwrap();
        Self(home)
    }

    fn run(&self, arguments: &str) -> Vec<u8> {
        let mut gpg = Command::new("gpg");
        gpg.current_dir(&self.0).arg("--homedir").arg(&self.0);
        gpg.args(["--batch", "--pinentry-mode", "loopback", "--passphrase", "sesame", "--output", "-"]);
        let done = gpg.args(arguments.split(' ')).output().unwrap();
        assert!(done.status.success(), "{arguments}: {}", String::from_utf8_lossy(&done.stderr));
        done.stdout
    }

    fn text(&self, arguments: &str) -> String {
        String::from_utf8(self.run(arguments)).unwrap()
    }
}

impl Drop for Gpg {
    fn drop(&mut self) {
        Command::new("gpgconf").arg("--homedir").arg(&self.0).args(["--kill", "gpg-agent"]).status().unwrap();
        // The agent removes its sockets meanwhile.
        drop(std::fs::remove_dir_all(&self.0));
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the keys are made now")]
fn only_a_whole_message_with_the_partners_signature_is_opened() {
    let gpg = Gpg::new();
    for owner in ["us", "bank", "stranger"] {
        gpg.run(&format!("--quick-generate-key {owner}@example.com future-default default 2d"));
    }
    let content = "K-1|7|OK\r\n- K-1|8|NO\r\n".repeat(20_000);
    std::fs::write(gpg.0.join("answer"), &content).unwrap();
    let (private, public) = (gpg.text("-a --export-secret-keys us@"), gpg.text("-a --export bank@"));
    let now = OffsetDateTime::now_utc();
    let opener = |passphrase| Opener {
        decryption: Some(DecryptionKeys::read(&private, passphrase).unwrap()),
        senders: Some(SenderKeys::read(&public, now).unwrap()),
    };
    let open = |opener: &Opener, message: &[u8]| {
        let mut output = Vec::new();
        let opened = opener.open(message, &mut output).map_err(|error| error.to_string())?;
        opener.require_signature(&opened).and(require_single_message(message)).map_err(|error| error.to_string())?;
        assert!(output == content.as_bytes());
        Ok::<_, String>((opened.was_encrypted, opened.signed_by.is_some()))
    };
    let strict = opener("sesame");
    for (how, was_encrypted) in [
        ("-se -r us@", true),
        ("-sea -r stranger@ -r us@", true),
        ("-se -r us@ -z 0", true),
        ("-s -u stranger@", false),
        ("-s -z 0", false),
        ("-sa", false),
        ("-se -r us@ --compress-algo bzip2", true),
        ("-se -r us@ --compress-algo zip --textmode --throw-keyids", true),
        ("-sec -r us@", true),
        ("--clearsign", false),
    ] {
        let message = gpg.run(&format!("-u bank@ {how} answer"));
        assert_eq!(open(&strict, &message), Ok((was_encrypted, true)), "{how}");
        assert!(open(&strict, &message[..message.len() - 60]).is_err(), "{how}, cut off");
        assert!(open(&strict, &message.repeat(2)).is_err(), "{how}, twice");
        let mut changed = message.clone();
        changed[message.len() / 2] ^= 1;
        assert!(open(&strict, &changed).is_err(), "{how}, changed");
    }
    let unsigned = gpg.run("-e -z 0 -r us@ answer");
    for (opener, message, why) in [
        (&strict, &unsigned, "no OpenPGP signature"),
        (&strict, &content.clone().into_bytes(), "no OpenPGP signature"),
        (&strict, &gpg.run("-u stranger@ -se -r us@ answer"), "signature is not valid"),
        (&strict, &gpg.run("-u bank@ -se -r stranger@ answer"), "does not open it"),
        (&strict, &gpg.run("--rfc2440 --cipher-algo AES -e -r us@ answer"), "without integrity protection"),
        (&strict, &gpg.run("-c answer"), "with a password"),
        (&strict, &gpg.run("-u bank@ -b answer"), "a signature without its file"),
        (&opener("wrong"), &unsigned, "decryption_passphrase_file"),
        (&Opener::default(), &unsigned, "set decryption_key_file"),
    ] {
        let said = open(opener, message).unwrap_err();
        assert!(said.contains(why), "{said}");
    }
    let lenient = Opener { senders: None, ..opener("sesame") };
    assert_eq!(open(&lenient, &unsigned), Ok((true, false)));
    let mut changed = unsigned.clone();
    changed[unsigned.len() / 2] ^= 1;
    assert!(open(&lenient, &changed).is_err(), "the modification is detected without a signature too");
    let later = SenderKeys::read(&public, now + time::Duration::days(3));
    assert!(later.is_err_and(|error| error.expired.is_some()));
}
