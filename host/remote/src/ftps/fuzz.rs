//! Fuzz tests of the parsers, with randomly generated replies and listings.

use proptest::prelude::*;
use waybill_fuzz::{fuzz, text};

use super::control::Control;
use super::listing;

#[test]
fn a_reply_ends_only_at_its_own_code_and_nothing_in_it_leads_elsewhere() -> anyhow::Result<()> {
    fuzz(&text("227 |227-|229 |257 |550 |\r\n|\r\n|\n|\"|\"/|/|,1,2,3|256|0|ü|\0| ", 12), |sent| {
        let mut control = Control::new(Box::new(std::io::Cursor::new(sent.clone().into_bytes())));
        let mut lines = sent.lines();
        while let Ok(reply) = futures::FutureExt::now_or_never(control.reply()).unwrap() {
            let (last, code) = (lines.nth(reply.lines.len() - 1).unwrap(), reply.code.to_string());
            prop_assert!(last == code || last.starts_with(&(code + " ")));
            prop_assert!(
                reply.directory().is_none_or(|path| path.starts_with('/') && !path.contains(char::is_control))
            );
            prop_assert_ne!(reply.passive_port(), Some(0));
            prop_assert!(reply.code >= 400 || reply.refusal("").is_none());
        }
        Ok(())
    })
}

#[test]
fn a_listed_name_is_one_within_its_folder() -> anyhow::Result<()> {
    fuzz(&text("type=|file;|cdir;|size=|modify=|20261230|235961|99999999999999999999|;| | |/|.|..|ü|a", 10), |line| {
        for entry in [listing::described(line.as_bytes()), listing::named(line.as_bytes())].into_iter().flatten() {
            prop_assert!(
                line.ends_with(&entry.name)
                    && !entry.name.contains('/')
                    && !["", ".", ".."].contains(&entry.name.as_str())
            );
        }
        Ok(())
    })
}
