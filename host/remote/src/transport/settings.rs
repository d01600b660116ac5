//! How a transport reads its own keys of a `[[destination]]`.
//!
//! No message repeats a value, because someone may have pasted a secret in its place.

use std::path::Path;
use std::sync::Arc;

use serde::de::{DeserializeOwned, Visitor};
use toml::Spanned;
use toml::de::DeTable;

use crate::account::written::SettingError;
use crate::transport::connector::Connector;

/// A transport's keys as they are written. Each field of the struct is a key, so it cannot use `#[serde(flatten)]`.
pub(crate) trait Settings: DeserializeOwned {
    /// The key whose presence chooses this transport. No other transport may have it.
    const CHOSEN_BY: &'static str;
    /// What such a destination is, as in "`host` makes this an SFTP server".
    const IN_WORDS: &'static str;

    /// Checks the values. Relative paths start at `bundle`.
    fn check(self, bundle: &Path) -> Result<Arc<dyn Connector>, SettingError>;
}

/// Why a destination's keys describe no account.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// A value has the wrong type. The error has its position in the document, and may quote the value.
    #[error(transparent)]
    Unreadable(toml::de::Error),
    #[error("{}", .0.what)]
    Fault(SettingError),
}

type ReadResult = Result<Arc<dyn Connector>, SettingsError>;

/// One entry in the list of transports.
pub(crate) struct TransportKind {
    pub chosen_by: &'static str,
    pub in_words: &'static str,
    pub keys: fn() -> &'static [&'static str],
    pub read: fn(Spanned<DeTable<'_>>, &Path) -> ReadResult,
}

impl TransportKind {
    pub(crate) const fn of<S: Settings>() -> Self {
        Self { chosen_by: S::CHOSEN_BY, in_words: S::IN_WORDS, keys: keys_of::<S>, read: read::<S> }
    }
}

fn read<S: Settings>(keys: Spanned<DeTable<'_>>, bundle: &Path) -> ReadResult {
    let written = S::deserialize(toml::de::Deserializer::from(keys)).map_err(SettingsError::Unreadable)?;
    written.check(bundle).map_err(SettingsError::Fault)
}

/// The keys of a struct that derives `Deserialize`.
pub fn keys_of<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut keys: &[&str] = &[];
    // It always fails, because it is given no values.
    drop(T::deserialize(KeyCollector(&mut keys)));
    keys
}

/// A deserializer that only notes which fields it is asked for.
struct KeyCollector<'a>(&'a mut &'static [&'static str]);

impl<'de> serde::Deserializer<'de> for KeyCollector<'_> {
    type Error = serde::de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(serde::de::Error::custom("there are no values"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// The value of a key that must have one line of text.
pub(crate) fn required_text(key: &str, value: Option<&str>) -> Result<String, SettingError> {
    let hint = if key == "directory" { " (`.` is the login's home directory)" } else { "" };
    match value {
        None => Err(SettingError::new("", format!("`{key}` is missing; add it{hint}"))),
        Some(value) if value.trim().is_empty() => {
            Err(SettingError::new(key, format!("`{key}` is empty; set it{hint}")))
        }
        Some(value) if value.contains(char::is_control) => Err(SettingError::new(
            key,
            format!("`{key}` has a control character; if you meant a backslash, put the value between single quotes"),
        )),
        Some(value) => Ok(value.to_owned()),
    }
}

/// The value of a key that must have a server's name and nothing else. A pasted address often has more.
pub(crate) fn host_name(key: &str, value: Option<&str>) -> Result<String, SettingError> {
    let host = required_text(key, value)?;
    let what = match host.as_str() {
        _ if host.contains("://") => "a scheme: keep the server's name alone, and set `port`, `user` and `directory`",
        _ if host.contains('@') => "an account: move it to `user`",
        _ if host.contains('/') => "a path: move it to `directory`",
        _ if host.matches(':').count() == 1 || host.contains("]:") => "a port: move it to `port`",
        _ if host.contains('[') => "brackets: write the address without them",
        _ if host.contains(' ') => "a space: remove it",
        _ => {
            let look_alike = host.chars().find_map(waybill_rules::text::look_alike);
            return look_alike.map_or(Ok(host), |what| Err(SettingError::new(key, format!("`{key}` has {what}"))));
        }
    };
    Err(SettingError::new(key, format!("`{key}` has {what}")))
}
