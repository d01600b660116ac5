//! Addresses of databases.

/// The address with the values of parameters such as `sslpassword` replaced. sqlx does not use them, and logs what it
/// does not use.
pub fn without_unused_secrets(url: &str) -> String {
    let Some((address, parameters)) = url.split_once('?') else { return url.to_owned() };
    let is_secret = |name: &str| {
        name != "password"
            && ["pass", "pwd", "secret", "token", "_key"].iter().any(|part| name.to_lowercase().contains(part))
    };
    let kept = parameters.split('&').map(|parameter| match parameter.split_once('=') {
        Some((name, _)) if is_secret(name) => format!("{name}=hidden"),
        _ => parameter.to_owned(),
    });
    format!("{address}?{}", kept.collect::<Vec<_>>().join("&"))
}
