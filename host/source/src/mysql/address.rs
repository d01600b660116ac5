//! Reads `mysql://user:password@host:port/database?parameters`. The parameters have the names of the options of MySQL's
//! own client. An unknown one is refused, and no error repeats a value, which could be a secret.

use std::collections::BTreeMap;
use std::time::Duration;

use url::Url;
use waybill_postgres::CertificateCheck;
use waybill_rules::zone::Zone;

use crate::driver::CONNECT_WITHIN;

const FORM: &str = "it is not of the form mysql://user@host/database; write characters such as @, / and # in a password as %40, %2F and %23";

pub(super) struct Address {
    pub host: String,
    pub port: u16,
    /// A Unix socket, which takes the place of host and port.
    pub socket: Option<String>,
    pub user: String,
    pub password: String,
    pub database: String,
    /// `None` if TLS is not to be used.
    pub tls: Option<Tls>,
    pub connect_within: Duration,
    /// The zone in which the query is given the times that the host binds.
    pub parameter_zone: Option<Zone>,
}

pub(super) struct Tls {
    /// Otherwise it is used only if the server offers it.
    pub is_required: bool,
    pub check: CertificateCheck,
    pub authorities: Option<String>,
    /// The files with the client's certificate and its key.
    pub own: Option<(String, String)>,
}

impl Address {
    pub fn parse(text: &str) -> Result<Self, String> {
        let url = Url::parse(text).ok().filter(|url| url.fragment().is_none()).ok_or(FORM)?;
        let mut parameters = BTreeMap::new();
        for pair in url.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').ok_or(FORM)?;
            parameters.insert(name.replace('_', "-"), decoded(value)?);
        }
        let host = url.host_str().ok_or(FORM)?.trim_matches(['[', ']']).to_owned();
        let (socket, tls) = (parameters.remove("socket"), tls(&mut parameters, waybill_tls::is_loopback(&host))?);
        let seconds = parameters.remove("connect-timeout").map(|text| text.parse::<u32>()).transpose();
        let seconds = seconds.map_err(|_| "its parameter `connect-timeout` must be a number of seconds")?;
        let zone = parameters.remove("parameter-zone").map(Zone::try_from).transpose();
        let zone = zone.map_err(|_| "its parameter `parameter-zone` must be UTC or a name such as Europe/Berlin")?;
        if !parameters.is_empty() {
            return Err("it has a parameter that is not supported; use only ssl-mode, ssl-ca, ssl-cert, ssl-key, socket, connect-timeout and parameter-zone".to_owned());
        }
        if url.username().is_empty() {
            return Err(FORM.to_owned());
        }
        Ok(Self {
            host,
            port: url.port().unwrap_or(3306),
            user: decoded(url.username())?,
            password: decoded(url.password().unwrap_or_default())?,
            database: decoded(url.path().trim_start_matches('/'))?,
            tls: tls.filter(|_| socket.is_none()),
            socket,
            connect_within: (seconds.filter(|seconds| *seconds > 0))
                .map_or(CONNECT_WITHIN, |seconds| Duration::from_secs(seconds.into())),
            parameter_zone: zone,
        })
    }

    /// Where the database is, without user and password.
    pub fn place(&self) -> String {
        let server = self.socket.clone().unwrap_or_else(|| format!("{}:{}", self.host, self.port));
        format!("{server}/{}", self.database)
    }
}

/// Takes the parameters about TLS. Naming a file never leaves TLS optional.
fn tls(parameters: &mut BTreeMap<String, String>, is_loopback: bool) -> Result<Option<Tls>, &'static str> {
    let authorities = parameters.remove("ssl-ca");
    let own = match (parameters.remove("ssl-cert"), parameters.remove("ssl-key")) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => return Err("its parameters `ssl-cert` and `ssl-key` must be given together"),
    };
    let mode = parameters.remove("ssl-mode").map(|mode| mode.to_lowercase().replace('-', "_"));
    let (is_required, check) = match (mode.as_deref(), &authorities) {
        (Some("verify_identity"), _) | (None, Some(_)) => (true, CertificateCheck::AuthorityAndName),
        (None, None) if !is_loopback => (true, CertificateCheck::AuthorityAndName),
        (Some("verify_ca" | "required"), Some(_)) => (true, CertificateCheck::Authority),
        (Some("verify_ca"), None) => return Err("its parameter `ssl-ca` is needed for ssl-mode=verify_ca"),
        (Some("required"), None) => (true, CertificateCheck::Nothing),
        (Some("preferred") | None, None) => (own.is_some(), CertificateCheck::Nothing),
        (Some("disabled"), None) => return Ok(None),
        (Some("preferred" | "disabled"), Some(_)) => {
            return Err("its parameter `ssl-ca` protects nothing unless TLS is required; use ssl-mode=verify_identity");
        }
        (Some(_), _) => {
            return Err("its parameter `ssl-mode` must be disabled, preferred, required, verify_ca or verify_identity");
        }
    };
    Ok(Some(Tls { is_required, check, authorities, own }))
}

/// The protocol ends some texts with a zero byte, so none may contain one.
fn decoded(text: &str) -> Result<String, &'static str> {
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8().ok();
    decoded.filter(|text| !text.contains('\0')).map(Into::into).ok_or(FORM)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_read_or_refused_without_its_secrets() {
        let address = Address::parse("mariadb://ann:a%40b+c@[::1]/crm?ssl_ca=/ca.pem").unwrap();
        assert_eq!((address.place().as_str(), address.password.as_str()), ("::1:3306/crm", "a@b+c"));
        assert_eq!(address.tls.unwrap().check, CertificateCheck::AuthorityAndName);
        for (url, is_verified) in [("db/crm", true), ("127.0.0.1/crm", false), ("db/crm?ssl-mode=preferred", false)] {
            let tls = Address::parse(&format!("mysql://ann@{url}")).unwrap().tls.unwrap();
            assert_eq!([tls.is_required, tls.check == CertificateCheck::AuthorityAndName], [is_verified; 2], "{url}");
        }
        for (url, says) in [
            ("mysql://db/crm", "of the form"),
            ("mysql://ann:hun#ter2@db/crm", "%23"),
            ("mysql://ann@db/crm?hunter2=1", "not supported"),
            ("mysql://ann@db/crm?ssl-mode=preferred&ssl-ca=x", "protects nothing"),
            ("mysql://ann@db/crm?parameter-zone=CET", "Europe/Berlin"),
        ] {
            let error = Address::parse(url).err().unwrap();
            assert!(error.contains(says) && !error.contains("ter2"), "{error}");
        }
    }
}
