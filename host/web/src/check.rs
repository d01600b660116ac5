//! Finds the errors in `[http]`, `[[webhook]]` and `[[notify]]`, without listening or sending anything.
//!
//! These are the functions with which a host starts, so the two cannot disagree. Without `with_secrets`, no file or variable
//! that the settings name is read.

use crate::links::ConsoleAddress;
use crate::notify::{Channel, Notify};
use crate::settings::{Http, SettingError, Webhook, secret_source};
use crate::{listener, oidc, site, webhooks};

pub fn http(settings: &Http, with_secrets: bool) -> Vec<SettingError> {
    let mut faults: Vec<_> = settings.trusted_proxies.iter().filter_map(|text| site::network(text).err()).collect();
    faults.extend(settings.listen.and_then(|address| listener::check_protection(address, settings).err()));
    faults.extend(if with_secrets { listener::acceptor(settings).err() } else { listener::tls_files(settings).err() });
    if let Some(own) = &settings.oidc {
        faults.extend(oidc::issuer(own).err());
        faults.extend(oidc::redirect(settings.public_url.as_deref()).err());
        let source = secret_source("[http.oidc]", own.secret_file.as_deref(), own.secret_env.as_deref());
        faults.extend(source.and_then(|source| with_secrets.then(|| source.read()).transpose()).err());
    }
    faults
}

pub fn webhook(settings: &Webhook, with_secrets: bool) -> Vec<SettingError> {
    let secret = if with_secrets { webhooks::keys(settings).err() } else { webhooks::key_source(settings).err() };
    webhooks::unknown_events(settings).into_iter().chain(webhooks::url(settings).err()).chain(secret).collect()
}

pub fn notify(settings: &Notify, with_secrets: bool) -> Vec<SettingError> {
    let mut faults = Channel::faults(settings);
    if with_secrets && faults.is_empty() {
        faults.extend(Channel::new(settings, ConsoleAddress::default()).err());
    }
    faults
}
