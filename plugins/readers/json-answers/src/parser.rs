//! Shows JSON as nested elements. Each value of an array is an element with the array's name, so a path never mentions arrays.

use std::collections::VecDeque;

use answer_fields::tree::{Parser, Token, check_depth};
use waybill_guest::Failure;
use waybill_guest::answers::{Answer, Word};

use crate::lexer::{Lexer, MALFORMED};

pub struct JsonParser {
    lexer: Lexer,
    open: Vec<Container>,
    /// The innermost container has had no value yet.
    is_first: bool,
    ready: VecDeque<Token>,
}

enum Container {
    Object,
    Array(Word),
    /// An array within an array is an element, whose values are named by their numbers. So many were read.
    Tuple(u64),
}

impl Parser for JsonParser {
    const IS_XML: bool = false;

    fn new(answer: Answer) -> Result<Self, Failure> {
        let mut lexer = Lexer(answer);
        match lexer.peek()? {
            None => Err("the file is empty: ask the partner what that means".into()),
            Some(b'{' | b'[') => Ok(Self { lexer, open: Vec::new(), is_first: true, ready: VecDeque::new() }),
            Some(_) => {
                Err("the file is not a JSON object or array: see what it says, and check `name` under [answers]".into())
            }
        }
    }

    fn next_token(&mut self) -> Result<Option<Token>, Failure> {
        while self.ready.is_empty() && (!self.open.is_empty() || self.lexer.peek()?.is_some()) {
            self.step().map_err(|why| why.about(&format!("at byte {}", self.lexer.0.position())))?;
        }
        Ok(self.ready.pop_front())
    }
}

impl JsonParser {
    fn step(&mut self) -> Result<(), Failure> {
        let is_first = std::mem::take(&mut self.is_first);
        let Some(container) = self.open.last_mut() else {
            // An outermost value has no name, so its bracket serves.
            let bracket = self.lexer.peek()?.filter(|byte| b"{[".contains(byte)).ok_or(MALFORMED)?;
            return self.value(Word::new(self.lexer.0.position(), [bracket]));
        };
        if self.lexer.take(if matches!(container, Container::Object) { b'}' } else { b']' })? {
            self.ready.extend(match self.open.pop() {
                Some(Container::Array(name)) => is_first.then_some(Token::EmptyList(name)),
                _ => Some(Token::Close),
            });
            return Ok(());
        }
        if !is_first {
            self.lexer.require(b',')?;
        }
        let name = match container {
            Container::Object => {
                self.lexer.require(b'"')?;
                let name = self.lexer.string()?;
                self.lexer.require(b':').map(|()| name)?
            }
            Container::Array(name) => name.clone(),
            Container::Tuple(values) => {
                *values += 1;
                // The file does not have this name, so the host must refuse a finding that points to it.
                Word::new(self.lexer.0.size(), values.to_string())
            }
        };
        self.value(name)
    }

    fn value(&mut self, name: Word) -> Result<(), Failure> {
        let is_in_array = matches!(self.open.last(), Some(Container::Array(_)));
        let container = if self.lexer.take(b'{')? {
            self.ready.push_back(Token::Open(name));
            Container::Object
        } else if !self.lexer.take(b'[')? {
            return self.scalar(name, is_in_array);
        } else if is_in_array {
            self.ready.push_back(Token::Open(name));
            Container::Tuple(0)
        } else {
            Container::Array(name)
        };
        check_depth(self.open.len())?;
        self.open.push(container);
        self.is_first = true;
        Ok(())
    }

    fn scalar(&mut self, name: Word, is_in_array: bool) -> Result<(), Failure> {
        let text = if self.lexer.take(b'"')? {
            Some(self.lexer.string()?)
        } else {
            Some(self.lexer.bare_value()?).filter(|word| !word.is("null"))
        };
        match text {
            Some(text) => self.ready.extend([Token::Open(name), Token::Literal(text), Token::Close]),
            // It takes a position in its list.
            None if is_in_array => self.ready.extend([Token::Open(name), Token::Close]),
            None => self.ready.push_back(Token::Null(name)),
        }
        Ok(())
    }
}
