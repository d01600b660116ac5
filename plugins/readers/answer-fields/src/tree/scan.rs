//! One walk through the answer, which stops at the end of each element on a path and has that element's fields.

use waybill_guest::Failure;
use waybill_guest::answers::{Answer, Word};

use super::path::{ANY_NAME, FieldPath, Step, is_match, is_similar};
use super::{Parser, Token};
use crate::text::{Piece, Text};
use crate::{Absence, Value};

pub struct Scan<'a, P> {
    parser: P,
    path: Cursor<'a>,
    fields: Vec<Collector<'a>>,
    depth: usize,
    pub tokens_read: u64,
    /// The innermost name that the path spells out, where the file has it.
    pub name: Word,
    signs: Signs,
}

/// Follows one path.
struct Cursor<'a> {
    steps: Vec<Step<'a>>,
    /// For each step, how many elements with its name the open parent has had.
    seen: Vec<u64>,
    /// So many of the open elements are on it.
    matched: usize,
    is_xml: bool,
}

struct Collector<'a> {
    /// Its number among the fields of all levels.
    index: usize,
    path: Cursor<'a>,
    is_name: bool,
    text: Text,
    value: Value,
}

/// What tells an empty list from a wrong path.
#[derive(Default)]
struct Signs {
    has_empty_list: bool,
    /// Whether all elements in which the records would be are empty, if there is any.
    are_parents_empty: Option<bool>,
    /// The offset of a name like the records' own, while its element may still turn out to have no fields.
    candidate: Option<u64>,
    similar: Option<u64>,
}

impl<'a, P: Parser> Scan<'a, P> {
    /// It collects those of the fields that begin at the path's end. An empty path stands for the whole answer.
    pub fn new(answer: &Answer, path: &[Step<'a>], fields: &[FieldPath<'a>]) -> Result<Self, Failure> {
        let cursor = |below: &[Step<'a>]| Cursor {
            steps: [path, below].concat(),
            seen: vec![0; path.len() + below.len()],
            matched: 0,
            is_xml: P::IS_XML,
        };
        let own = fields.iter().enumerate().filter(|(_, field)| field.level == path.len());
        let fields = own.map(|(index, field)| Collector {
            index,
            path: cursor(&field.steps),
            is_name: field.is_name,
            text: Text::default(),
            value: Value::default(),
        });
        Ok(Self {
            parser: P::new(answer.reopen())?,
            path: cursor(&[]),
            fields: fields.collect(),
            depth: 0,
            tokens_read: 0,
            name: Word::new(0, []),
            signs: Signs::default(),
        })
    }

    /// Reads to the end of the next element on the path. It returns false at the answer's end.
    pub fn advance(&mut self) -> Result<bool, Failure> {
        for field in &mut self.fields {
            field.value = Value::default();
        }
        while let Some(token) = self.parser.next_token()? {
            self.tokens_read += 1;
            self.signs.note(&token, &self.path, self.depth);
            for field in &mut self.fields {
                field.take(&token, self.depth);
            }
            match token {
                Token::Open(name) => {
                    let is_spelt = |step: &Step<'_>| step.name.starts_with(char::is_alphabetic);
                    if self.path.open(&name, self.depth)
                        && (self.depth == 0 || self.path.steps.get(self.depth).is_some_and(is_spelt))
                    {
                        self.name = name;
                    }
                    self.depth += 1;
                }
                Token::Close => {
                    let has_ended = self.path.close(self.depth);
                    self.depth -= 1;
                    if has_ended {
                        return Ok(true);
                    }
                }
                Token::Literal(_) | Token::Escaped(_) | Token::EmptyList(_) | Token::Null(_) => {}
            }
        }
        Ok(false)
    }

    pub fn values(&self) -> impl Iterator<Item = (usize, &Value)> {
        self.fields.iter().map(|field| (field.index, &field.value))
    }

    pub fn absence(&self) -> Absence {
        let is_parent_the_list = P::IS_XML || self.path.steps.last().is_some_and(|step| step.name == ANY_NAME);
        if self.signs.has_empty_list || (is_parent_the_list && self.signs.are_parents_empty == Some(true)) {
            return Absence::EmptyList;
        }
        self.signs.similar.map_or(Absence::Nothing, Absence::SimilarName)
    }
}

/// In all of these, `depth` is the number of open elements before the token.
impl Cursor<'_> {
    fn is_next(&self, name: &Word, depth: usize) -> bool {
        self.matched == depth
            && self.steps.get(depth).is_some_and(|step| is_match(step.name, name.bytes(), self.is_xml))
    }

    /// True if the walk is on the path, and so many steps before its end.
    fn lacks(&self, steps: usize, depth: usize) -> bool {
        self.matched == depth && depth + steps == self.steps.len()
    }

    /// Returns true if the element is on the path.
    fn open(&mut self, name: &Word, depth: usize) -> bool {
        if !self.is_next(name, depth) {
            return false;
        }
        let Some((step, [seen, below @ ..])) = self.steps.get(depth).zip(self.seen.get_mut(depth..)) else {
            return false;
        };
        let is_meant = step.index.is_none_or(|index| index == *seen);
        *seen += 1;
        below.fill(0);
        self.matched += usize::from(is_meant);
        is_meant
    }

    /// Returns true if the element was the path's end.
    fn close(&mut self, depth: usize) -> bool {
        let was_at_end = self.lacks(0, depth);
        self.matched = self.matched.min(depth - 1);
        was_at_end
    }
}

impl Collector<'_> {
    fn take(&mut self, token: &Token, depth: usize) {
        let wants_text = self.path.lacks(0, depth) && !self.is_name;
        match token {
            Token::Open(name) => {
                if self.path.open(name, depth) && self.is_name && self.path.lacks(0, depth + 1) {
                    self.value.add(vec![Piece::literal(name.clone())]);
                }
            }
            Token::Close => {
                if self.path.close(depth) && wants_text {
                    self.value.add(self.text.take());
                }
            }
            Token::Literal(word) if wants_text => self.text.add_literal(word.clone()),
            Token::Escaped(word) if wants_text => {
                self.text.add_escaped(word.bytes(), word.span().at + word.bytes().len() as u64);
            }
            Token::Null(name) => self.value.is_null |= self.path.lacks(1, depth) && self.path.is_next(name, depth),
            Token::Literal(_) | Token::Escaped(_) | Token::EmptyList(_) => {}
        }
    }
}

impl Signs {
    fn note(&mut self, token: &Token, path: &Cursor<'_>, depth: usize) {
        let is_in_parent = path.lacks(1, depth);
        match token {
            Token::Close => {
                self.candidate = None;
                if is_in_parent {
                    self.are_parents_empty.get_or_insert(true);
                }
                return;
            }
            Token::Literal(word) | Token::Escaped(word) if word.is_blank() => return,
            Token::Open(name) => {
                self.similar = self.similar.or(self.candidate);
                let is_like = !path.is_next(name, depth)
                    && path.steps.last().is_some_and(|step| is_similar(step.name, name.bytes()));
                self.candidate = is_like.then(|| name.span().at);
            }
            Token::EmptyList(name) => self.has_empty_list |= is_in_parent && path.is_next(name, depth),
            Token::Literal(_) | Token::Escaped(_) | Token::Null(_) => {}
        }
        if is_in_parent {
            self.are_parents_empty = Some(false);
        }
    }
}
