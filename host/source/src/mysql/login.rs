//! Connects, starts TLS and logs in. The password itself is sent only over TLS or a Unix socket.

use std::sync::Arc;

use ring::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use super::address::Address;
use super::wire::{Fields, Malformed, Stream, Wire, WireError, put_counted};

// The capabilities of the protocol. Those for local files and for several statements at once are never asked for.
/// MariaDB leaves this out to say that it has capabilities of its own.
const NOT_MARIADB: u32 = 1;
const WITH_DATABASE: u32 = 1 << 3;
const TLS: u32 = 1 << 11;
/// All flags of columns, protocol 4.1, transactions, scrambled passwords, login methods, the session's state, and an
/// OK packet at the end of a result.
const NEEDED: u32 = (1 << 2) | (1 << 9) | (1 << 13) | (1 << 15) | (1 << 19) | (1 << 23) | (1 << 24);
/// MariaDB's own capability to say which texts are JSON.
const EXTENDED_TYPES: u32 = 1 << 3;
const UTF8MB4: u8 = 45;

const NATIVE: &[u8] = b"mysql_native_password";
const CACHING_SHA2: &[u8] = b"caching_sha2_password";

pub(super) struct Connection {
    pub wire: Wire,
    pub is_mariadb: bool,
    pub has_extended_types: bool,
    /// The login succeeded only because the server had the password in its cache.
    pub is_login_cached: bool,
}

/// `tls` must be given if the address uses TLS.
pub(super) async fn connect(address: &Address, tls: Option<ClientConfig>) -> Result<Connection, WireError> {
    let stream: Box<dyn Stream> = if let Some(socket) = &address.socket {
        Box::new(UnixStream::connect(socket).await?)
    } else {
        let stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
        stream.set_nodelay(true)?;
        Box::new(stream)
    };
    let mut wire = Wire::new(stream);
    let greeting = Greeting::read(wire.receive().await?)?;
    if greeting.capabilities & NEEDED != NEEDED {
        return Err(unsupported(
            "the server, or a proxy before it, cannot report the state of a session, as MySQL 8 and MariaDB 10.11 do",
        ));
    }
    let tls = tls.filter(|_| greeting.capabilities & TLS != 0);
    if tls.is_none() && address.tls.as_ref().is_some_and(|tls| tls.is_required) {
        return Err(unsupported(
            "the url requires TLS, as it does by default beyond loopback, and the server does not offer it; turn TLS on there, or add ssl-mode=disabled",
        ));
    }
    let is_private = tls.is_some() || address.socket.is_some();
    let extended = if greeting.capabilities & NOT_MARIADB == 0 { greeting.extended & EXTENDED_TYPES } else { 0 };
    let capabilities =
        NEEDED | WITH_DATABASE | (greeting.capabilities & NOT_MARIADB) | if tls.is_some() { TLS } else { 0 };

    // The capabilities, the largest packet, the character set, a gap, and MariaDB's capabilities.
    let mut answer = [capabilities, 1 << 30].map(u32::to_le_bytes).concat();
    answer.push(UTF8MB4);
    answer.extend([0; 19].into_iter().chain(extended.to_le_bytes()));
    if let Some(tls) = tls {
        wire.send(&answer).await?;
        let name = ServerName::try_from(address.host.clone());
        let name = name.map_err(|_| unsupported("the url's host is not a name that TLS can use"))?;
        wire = wire.wrapped(|stream| TlsConnector::from(Arc::new(tls)).connect(name, stream)).await?;
    }
    answer.extend(address.user.bytes().chain([0]));
    put_counted(&mut answer, &scrambled(greeting.method, &address.password, &greeting.nonce)?);
    answer.extend(address.database.bytes().chain([0]).chain(greeting.method.iter().copied()).chain([0]));
    wire.send(&answer).await?;
    let is_login_cached = answer_challenges(&mut wire, &address.password, is_private).await? && !is_private;
    Ok(Connection { wire, is_mariadb: greeting.is_mariadb, has_extended_types: extended != 0, is_login_cached })
}

/// Goes on until the server accepts or refuses the login. Returns true if it had the password in its cache.
async fn answer_challenges(wire: &mut Wire, password: &str, is_private: bool) -> Result<bool, WireError> {
    let mut was_cached = false;
    loop {
        let answer = match wire.receive().await? {
            [0, ..] => return Ok(was_cached),
            // The server knew the scrambled password, and its acceptance follows.
            [1, 3] => {
                was_cached = true;
                continue;
            }
            [1, 4] if is_private => password.bytes().chain([0]).collect(),
            [1, 4] => return Err(unsupported("the server asks for the password itself, which is sent only over TLS")),
            [0xfe, switch @ ..] => {
                let mut fields = Fields(switch);
                let method = fields.terminated();
                scrambled(method, password, fields.0.get(..20).unwrap_or_default())?
            }
            _ => return Err(Malformed.into()),
        };
        wire.send(&answer).await?;
    }
}

/// The scrambled password, which proves knowledge of the password without revealing it.
fn scrambled(method: &[u8], password: &str, nonce: &[u8]) -> Result<Vec<u8>, WireError> {
    let algorithm: &'static Algorithm = match method {
        NATIVE => &SHA1_FOR_LEGACY_USE_ONLY,
        CACHING_SHA2 => &SHA256,
        other => {
            return Err(WireError::Unsupported(format!(
                "the login is unknown or uses the method {:?}; only mysql_native_password and caching_sha2_password are supported",
                String::from_utf8_lossy(other)
            )));
        }
    };
    if password.is_empty() {
        return Ok(Vec::new());
    }
    let once = digest(algorithm, password.as_bytes());
    let twice = digest(algorithm, once.as_ref());
    let salted = if method == NATIVE { [nonce, twice.as_ref()] } else { [twice.as_ref(), nonce] };
    let mask = digest(algorithm, &salted.concat());
    Ok(once.as_ref().iter().zip(mask.as_ref()).map(|(byte, mask)| byte ^ mask).collect())
}

fn unsupported(why: &str) -> WireError {
    WireError::Unsupported(why.to_owned())
}

/// The server's first packet.
pub(super) struct Greeting {
    is_mariadb: bool,
    capabilities: u32,
    extended: u32,
    nonce: Vec<u8>,
    /// The login method to begin with. The server names another if the login needs it.
    method: &'static [u8],
}

impl Greeting {
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let mut fields = Fields(payload.strip_prefix(&[10]).ok_or(Malformed)?);
        let is_mariadb = String::from_utf8_lossy(fields.terminated()).contains("MariaDB");
        // What is skipped is the connection's id, the character set, the status, and gaps.
        fields.take(4)?;
        let mut nonce = fields.take(8)?.to_vec();
        fields.take(1)?;
        let low = fields.u16()?;
        fields.take(3)?;
        let capabilities = u32::from(low) | (u32::from(fields.u16()?) << 16);
        fields.take(7)?;
        let extended = fields.u32()?;
        nonce.extend(fields.take(12)?);
        fields.terminated();
        let method = if fields.terminated() == CACHING_SHA2 { CACHING_SHA2 } else { NATIVE };
        Ok(Self { is_mariadb: is_mariadb || capabilities & NOT_MARIADB == 0, capabilities, extended, nonce, method })
    }
}
