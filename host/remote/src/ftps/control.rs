//! The control connection: commands go out as lines, and replies come back.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::reply::Reply;
use crate::transport::dial::ByteStream;
use crate::transport::readable::{excerpt, on_the_wire};

/// A line of a reply or of a listing has at most a path and a few facts.
const LONGEST_LINE: u64 = 8 * 1024;
/// A greeting can have a page of legal text.
const MOST_LINES: usize = 500;

pub(super) struct Control(BufReader<Box<dyn ByteStream>>);

impl Control {
    pub(super) fn new(stream: Box<dyn ByteStream>) -> Self {
        Self(BufReader::new(stream))
    }

    /// Gives the stream back, so that TLS can begin. It fails if the server has sent more than its last reply, because
    /// anyone on the way could have added that.
    pub(super) fn into_stream(self) -> io::Result<Box<dyn ByteStream>> {
        if self.0.buffer().is_empty() {
            return Ok(self.0.into_inner());
        }
        Err(malformed("the server sent more than its reply to AUTH TLS"))
    }

    /// Sends a command, and returns its first reply. `argument` may be empty.
    pub(super) async fn exchange(&mut self, command: &str, argument: &str) -> io::Result<Reply> {
        let argument = on_the_wire(argument);
        if argument.iter().any(|byte| b"\r\n\0".contains(byte)) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "an argument has a line break"));
        }
        let blank = if argument.is_empty() { "" } else { " " };
        self.0.write_all(&[command.as_bytes(), blank.as_bytes(), &argument, b"\r\n"].concat()).await?;
        self.0.flush().await?;
        self.reply().await
    }

    /// Reads the next reply. The error has the kind `InvalidData` if the server does not speak FTP.
    pub(super) async fn reply(&mut self) -> io::Result<Reply> {
        let first = self.line().await?;
        let Some((code, mut is_last, text)) = with_code(&first) else {
            return Err(malformed(&format!("{:?} is not a valid FTP reply", excerpt(&first))));
        };
        let mut lines = vec![text.to_owned()];
        while !is_last {
            if lines.len() == MOST_LINES {
                return Err(malformed(&format!("a reply has more than {MOST_LINES} lines")));
            }
            let line = self.line().await?;
            let own = with_code(&line).filter(|(same, ..)| *same == code);
            is_last = own.is_some_and(|(_, is_last, _)| is_last);
            lines.push(own.map_or(line.as_str(), |(.., text)| text).to_owned());
        }
        Ok(Reply { code, lines })
    }

    /// Says goodbye, and ends the connection.
    pub(super) async fn quit(&mut self) -> io::Result<()> {
        self.exchange("QUIT", "").await?;
        self.0.shutdown().await
    }

    async fn line(&mut self) -> io::Result<String> {
        match read_line(&mut self.0).await {
            Ok(Some(line)) => Ok(String::from_utf8_lossy(&line).into_owned()),
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
            Ok(None) | Err(_) => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection")),
        }
    }
}

/// Reads a line without its ending, or returns `None` at the end of the stream. A line that was cut is an error.
pub(super) async fn read_line(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    stream.take(LONGEST_LINE).read_until(b'\n', &mut line).await?;
    match line.pop() {
        None => Ok(None),
        Some(b'\n') => {
            line.pop_if(|last| *last == b'\r');
            Ok(Some(line))
        }
        Some(_) if line.len() as u64 + 1 < LONGEST_LINE => Err(io::ErrorKind::UnexpectedEof.into()),
        Some(_) => Err(malformed(&format!("a line has more than {LONGEST_LINE} bytes"))),
    }
}

/// Splits a line into its code, whether it ends the reply, and its text.
fn with_code(line: &str) -> Option<(u16, bool, &str)> {
    let (digits, rest) = line.split_at_checked(3)?;
    let code = digits.parse().ok().filter(|code| (100..700).contains(code))?;
    match rest.split_at_checked(1) {
        Some(("-", text)) => Some((code, false, text)),
        Some((" ", text)) => Some((code, true, text)),
        _ => rest.is_empty().then_some((code, true, "")),
    }
}

fn malformed(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn control(sent: &str) -> Control {
        let reader = io::Cursor::new(sent.as_bytes().to_vec());
        Control::new(Box::new(tokio::io::join(reader, tokio::io::sink())))
    }

    #[tokio::test]
    async fn a_reply_ends_only_with_its_own_code_and_is_bounded() {
        let mut two = control("211-Features\r\n SIZE\r\n250 not the end\r\n211-more\r\n211 End\r\n200\n");
        assert_eq!(two.reply().await.unwrap().lines, ["Features", " SIZE", "250 not the end", "more", "End"]);
        assert_eq!(two.reply().await.unwrap().code, 200);
        let (long, many) = (format!("220 {}\r\n", "a".repeat(8192)), "220-a\r\n".repeat(501));
        for (sent, kind) in [
            ("SSH-2.0-OpenSSH\r\n", io::ErrorKind::InvalidData),
            (&long, io::ErrorKind::InvalidData),
            (&many, io::ErrorKind::InvalidData),
            ("250 Rename succ", io::ErrorKind::UnexpectedEof),
        ] {
            assert_eq!(control(sent).reply().await.unwrap_err().kind(), kind, "{sent:.20}");
        }
    }

    #[tokio::test]
    async fn nothing_is_smuggled_past_tls_or_into_a_command() {
        let mut early = control("234 Go on\r\n230 Logged in\r\n");
        early.reply().await.unwrap();
        assert!(early.into_stream().is_err());
        assert!(control("250 Done\r\n").exchange("CWD", "a\r\nDELE b").await.is_err());
    }
}
