//! A destination as one member of a set sees it.

use std::collections::BTreeMap;

use waybill_bundle::Member;

use super::Destination;

/// The settings by which the host compresses and encrypts a file.
const SEALING: [&str; 3] = ["compress", "zip_entry", "recipients"];

impl Destination {
    /// A copy with the member's query and options.
    ///
    /// A list, and a member that goes into the archive of all, are compressed and encrypted only by their own options.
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

    /// True if each member's own copy decides how its file is sealed.
    pub(super) fn seals_by_member(&self) -> bool {
        !self.is_for_member && !self.version.member_names.is_empty()
    }

    /// A copy that compresses as this one does, and neither signs nor encrypts.
    pub(crate) fn without_encryption(&self) -> Self {
        let settings = self.settings.iter().filter(|(name, _)| name != "recipients").cloned().collect();
        Self { settings, signing_key: None, zip_password: None, ..self.clone() }
    }

    /// True if a file may leave smaller than its builder wrote it.
    pub(crate) fn compresses(&self) -> bool {
        let is_set = |name| self.setting(name).is_some() && !self.setting_is(name, "none");
        is_set("compress") || is_set("openpgp_compression")
    }
}
