//! Derives the copy of a destination that is used to build one member of a set. A member is one `[[member]]` of the
//! manifest.

use std::collections::BTreeMap;

use waybill_bundle::Member;

use super::Destination;

/// The settings by which the host compresses and encrypts a file.
const SEALING: [&str; 3] = ["compress", "zip_entry", "recipients"];

impl Destination {
    /// A copy with the member's query and options.
    ///
    /// Two kinds of member do not inherit the destination's compression and encryption, and use only their own options: a
    /// list of the other files, and a member that goes into the set's archive.
    pub(crate) fn for_member(&self, member: &Member) -> Self {
        let mut settings: BTreeMap<_, _> = self.settings.iter().cloned().collect();
        let stays_plain = self.zips() || member.data().is_none();
        settings.retain(|name, _| !(stays_plain && SEALING.contains(&name.as_str())));
        settings.extend(member.options.clone());
        settings.extend(member.built().map(|data| ("query".to_owned(), data.query.clone())));
        let mut own = Self { settings: settings.into_iter().collect(), is_for_member: true, ..self.clone() };
        if stays_plain && own.setting("recipients").is_none() {
            own.signing_key = None;
        }
        if stays_plain && !own.zips() {
            own.zip_password = None;
        }
        own
    }

    /// True if compression and encryption are decided for each member, by its own copy of the destination.
    pub(super) fn seals_by_member(&self) -> bool {
        !self.is_for_member && !self.version.member_names.is_empty()
    }

    /// A copy that compresses as this one does, and neither signs nor encrypts.
    pub(crate) fn without_encryption(&self) -> Self {
        let settings = self.settings.iter().filter(|(name, _)| name != "recipients").cloned().collect();
        Self { settings, signing_key: None, zip_password: None, ..self.clone() }
    }

    /// True if compression may make the file that is sent smaller than what its builder wrote.
    pub(crate) fn compresses(&self) -> bool {
        let is_set = |name| self.setting(name).is_some() && !self.setting_is(name, "none");
        is_set("compress") || is_set("openpgp_compression")
    }
}
