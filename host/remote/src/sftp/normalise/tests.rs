//! The normaliser over packets as servers send them, and over seeded bytes that no server should.

use russh_sftp::client::RawSftpSession;
use russh_sftp::client::error::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::*;

const WRITE: u8 = 6;
const HANDLE: u8 = 102;

fn string(bytes: &[u8]) -> Vec<u8> {
    framed(bytes)
}

fn packet(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    [&[kind][..], &parts.concat()].concat()
}

#[test]
fn del_12_a_status_above_eight_is_a_failure_with_its_raw_code() {
    let exists = packet(STATUS, &[&7_u32.to_be_bytes(), &11_u32.to_be_bytes(), &string(b"exists"), &string(b"en")]);
    let mended = reply(&exists).unwrap().unwrap();
    assert_eq!(
        mended,
        packet(STATUS, &[&7_u32.to_be_bytes(), &FAILURE.to_be_bytes(), &string(b"exists"), &string(b"11")])
    );
}

#[test]
fn del_12_a_status_without_its_strings_is_completed() {
    let whole = packet(STATUS, &[&7_u32.to_be_bytes(), &0_u32.to_be_bytes(), &string(b""), &string(b"0")]);
    let bare = packet(STATUS, &[&7_u32.to_be_bytes(), &0_u32.to_be_bytes()]);
    assert_eq!(reply(&bare).unwrap(), Some(whole));
    let lying = packet(STATUS, &[&7_u32.to_be_bytes(), &4_u32.to_be_bytes(), &900_u32.to_be_bytes(), b"no"]);
    let mended = reply(&lying).unwrap().unwrap();
    assert!(mended.windows(2).any(|bytes| bytes == b"no"), "the words that are there are kept");
}

#[test]
fn del_12_a_name_that_is_not_utf_8_is_escaped_and_marked() {
    let attributes =
        [&0x8000_0001_u32.to_be_bytes()[..], &5_u64.to_be_bytes(), &1_u32.to_be_bytes(), &string(b"x"), &string(b"y")]
            .concat();
    let entry = |name: &[u8], long: &[u8]| [string(name), string(long), attributes.clone()].concat();
    let reported = packet(
        NAME,
        &[
            &1_u32.to_be_bytes(),
            &2_u32.to_be_bytes(),
            &entry(b"caf\xe9 50%", b"long"),
            &entry("café".as_bytes(), b"long"),
        ],
    );
    let plain = [&1_u32.to_be_bytes()[..], &5_u64.to_be_bytes()].concat();
    let mended = packet(
        NAME,
        &[
            &1_u32.to_be_bytes(),
            &2_u32.to_be_bytes(),
            &string(b"caf%E9 50%25"),
            &string(ESCAPED.as_bytes()),
            &plain,
            &string("café".as_bytes()),
            &string(b""),
            &plain,
        ],
    );
    assert_eq!(reply(&reported).unwrap(), Some(mended));
}

/// A server that answers each request as `reply` says.
fn serve(mut stream: DuplexStream, reply: impl Fn(u8, &[u8]) -> Vec<u8> + Send + 'static) {
    tokio::spawn(async move {
        while let Ok(length) = stream.read_u32().await {
            let mut request = vec![0; length as usize];
            if stream.read_exact(&mut request).await.is_err() {
                return;
            }
            let bytes = match request[0] {
                1 => framed(&packet(2, &[&3_u32.to_be_bytes()])),
                kind => reply(kind, &request[1..]),
            };
            if stream.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
}

async fn session(reply: impl Fn(u8, &[u8]) -> Vec<u8> + Send + 'static) -> (RawSftpSession, Arc<ConnectionState>) {
    // Narrow, so that packets arrive and leave in pieces.
    let (near, far) = tokio::io::duplex(7);
    serve(far, reply);
    let state = Arc::new(ConnectionState::default());
    let raw = RawSftpSession::new(NormalisingStream::new(near, Arc::clone(&state)));
    raw.init().await.unwrap();
    (raw, state)
}

#[tokio::test]
async fn del_12_the_session_survives_what_the_library_cannot_read() {
    let (raw, state) = session(|kind, body| {
        let id = &body[..4];
        framed(&match kind {
            3 => packet(HANDLE, &[id, &string(b"\x00\x85\xff")]),
            WRITE => {
                assert_eq!(&body[4..11], &string(b"\x00\x85\xff")[..], "the server's own handle comes back");
                packet(STATUS, &[id, &0_u32.to_be_bytes()])
            }
            _ => packet(STATUS, &[id, &11_u32.to_be_bytes(), &string(b"File already exists"), &string(b"en-US")]),
        })
    })
    .await;
    let Err(Error::Status(status)) = raw.rename("a", "b").await else { panic!("the refusal was lost") };
    assert_eq!((raw_code(&status.language_tag), status.error_message.as_str()), (Some(11), "File already exists"));
    let attributes = russh_sftp::protocol::FileAttributes::empty();
    let handle = raw.open("a", russh_sftp::protocol::OpenFlags::WRITE, attributes).await.unwrap().handle;
    raw.write(handle, 0, vec![7; 100]).await.unwrap();
    assert!(state.is_up());
}

#[tokio::test]
async fn del_12_a_giant_packet_ends_the_session_with_its_cause() {
    for bytes in [u32::try_from(LARGEST_PACKET + 1).unwrap(), u32::MAX] {
        let (raw, state) = session(move |_, _| bytes.to_be_bytes().to_vec()).await;
        assert!(raw.stat("a").await.is_err());
        assert_eq!(state.cause(), MalformedPacket::TooLong { bytes: bytes as usize }.to_string());
    }
}
