//! Shows XML as nested elements with their local names. An attribute is an element whose name begins with `@`.

use std::collections::VecDeque;
use std::io::{Read as _, Take};

use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};
use waybill_guest::Failure;
use waybill_guest::answers::{Answer, Word};

use super::{Parser, Token, check_depth};

/// The parser holds a whole text or tag in memory.
const MOST_EVENT_BYTES: u64 = 4 << 20;
/// The parser's own message may quote the file.
const MALFORMED: &str = "the XML is not well formed, or is cut off: ask the partner for all of it";

pub struct XmlParser {
    reader: Reader<Take<Answer>>,
    buffer: Vec<u8>,
    depth: usize,
    has_root: bool,
    ready: VecDeque<Token>,
}

impl Parser for XmlParser {
    const IS_XML: bool = true;

    fn new(answer: Answer) -> Result<Self, Failure> {
        Ok(Self {
            reader: Reader::from_reader(answer.take(0)),
            buffer: Vec::new(),
            depth: 0,
            has_root: false,
            ready: VecDeque::new(),
        })
    }

    fn next_token(&mut self) -> Result<Option<Token>, Failure> {
        while self.ready.is_empty() {
            let goes_on = self
                .step()
                .map_err(|why| why.about(&format!("before byte {}", self.reader.get_ref().get_ref().position())))?;
            if !goes_on {
                break;
            }
        }
        Ok(self.ready.pop_front())
    }
}

impl XmlParser {
    /// Returns false at the file's end.
    fn step(&mut self) -> Result<bool, Failure> {
        self.buffer.clear();
        self.reader.get_mut().set_limit(MOST_EVENT_BYTES);
        let event = self.reader.read_event_into(&mut self.buffer);
        if self.reader.get_ref().limit() == 0 {
            return Err("a text or a tag is longer than 4 MiB: ask the partner".into());
        }
        let end = self.reader.get_ref().get_ref().position();
        let start = |content: &str, closing: &str| end - (content.len() + closing.len()) as u64;
        match event.map_err(|_| MALFORMED)? {
            Event::Start(tag) => {
                check_depth(self.depth)?;
                open(&tag, start(&tag, ">"), &mut self.ready)?;
                (self.depth, self.has_root) = (self.depth + 1, true);
            }
            Event::Empty(tag) => {
                open(&tag, start(&tag, "/>"), &mut self.ready)?;
                self.ready.push_back(Token::Close);
                self.has_root = true;
            }
            Event::End(_) => {
                self.depth = self.depth.checked_sub(1).ok_or(MALFORMED)?;
                self.ready.push_back(Token::Close);
            }
            Event::Text(text) if self.depth == 0 && !text.bytes().any(|byte| byte.is_ascii_graphic()) => {}
            Event::Text(_) | Event::GeneralRef(_) | Event::CData(_) if self.depth == 0 => {
                return Err(
                    "the file has text outside of its XML: see what it says, and check `name` under [answers]".into()
                );
            }
            Event::Text(text) => self.ready.push_back(Token::Escaped(Word::new(start(&text, ""), text.as_bytes()))),
            Event::GeneralRef(name) => {
                let written = format!("&{};", &*name);
                self.ready.push_back(Token::Escaped(Word::new(start(&written, ""), written)));
            }
            Event::CData(text) => self.ready.push_back(Token::Literal(Word::new(start(&text, "]]>"), text.as_bytes()))),
            Event::DocType(text) if text.contains('[') => {
                return Err(
                    "the XML's document type has definitions, which are not read: ask the partner to leave them out"
                        .into(),
                );
            }
            Event::DocType(_) | Event::Decl(_) | Event::PI(_) | Event::Comment(_) => {}
            Event::Eof if self.depth > 0 => return Err("the XML is cut off: ask the partner for all of it".into()),
            Event::Eof if !self.has_root => {
                return Err("the file is empty, or is cut off before its first element: ask the partner".into());
            }
            Event::Eof => return Ok(false),
        }
        Ok(true)
    }
}

/// `at` is the offset of the tag's name.
fn open(tag: &BytesStart<'_>, at: u64, ready: &mut VecDeque<Token>) -> Result<(), Failure> {
    // The parser's names and raw values are slices of the tag.
    let word = |part: &str| Word::new(at + (part.as_ptr().addr() - tag.as_ptr().addr()) as u64, part);
    ready.push_back(Token::Open(word(tag.local_name().as_ref())));
    // A field that is given twice is found later, without the parser's comparison of all names.
    for attribute in tag.attributes().with_checks(false) {
        let attribute = attribute.map_err(|_| MALFORMED)?;
        if attribute.key.as_namespace_binding().is_none() && !attribute.key.as_ref().starts_with("xsi:") {
            let name = word(attribute.key.local_name().as_ref());
            let name = Word::new(name.span().at - 1, [b"@", name.bytes()].concat());
            ready.extend([Token::Open(name), Token::Escaped(word(&attribute.value)), Token::Close]);
        }
    }
    Ok(())
}
