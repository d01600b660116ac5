//! `sort`, `dictsort`, `groupby`, `unique`, `min` and `max` by the value of exact numbers.
//!
//! Jinja's own filter does the work, on entries of the form `[place, item, key, …]`. It first gets every key as text, which
//! also shows what kinds of keys there are. If there are exact numbers among them, it runs again with those as numbers.

use std::sync::{Arc, Mutex, PoisonError};

use minijinja::value::{Enumerator, Kwargs, Object, ObjectRepr, ValueKind, from_args};
use minijinja::{Error, State, Value};

use crate::error::wrong;
use crate::number::{Number, as_text, exact, is_number, number_or_text};

/// What the values of one key have been.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    exact_number: bool,
    number_or_text: bool,
    /// A text that is no number, or a number without an exact value.
    other: bool,
}

struct Request<'a> {
    filter: &'a str,
    items: Value,
    /// The attribute of each key. None stands for the item itself.
    paths: Vec<Option<String>>,
    /// For an item without the attribute.
    default: Value,
    /// The filter's other arguments.
    options: Vec<(String, Value)>,
}

/// Entries by group. Only `groupby` has more than one group.
type Groups = Vec<Vec<Value>>;

pub fn by_value(state: &mut State<'_, '_>, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    let request = Request::read(state, name, arguments)?;
    let (mut groups, seen) = request.run(state, vec![false; request.paths.len()])?;
    if seen.iter().any(|key| key.exact_number && key.other) {
        return Err(wrong("numbers are mixed with text, infinity or NaN here: leave those out, or sort in the query"));
    }
    let certain: Vec<bool> = seen.iter().map(|key| key.exact_number).collect();
    let possible: Vec<bool> = seen.iter().map(|key| key.exact_number || (key.number_or_text && !key.other)).collect();
    if certain.contains(&true) {
        groups = request.run(state, certain.clone())?.0;
    }
    if possible != certain && places(&request.run(state, possible)?.0) != places(&groups) {
        return Err(number_or_text());
    }
    let mut groups = groups.iter().map(|entries| entries.iter().map(|entry| part(entry, 1)).collect::<Vec<_>>());
    Ok(match name {
        "min" | "max" => groups.flatten().next().unwrap_or_default(),
        "groupby" => groups.map(|items| request.group(items)).collect(),
        _ => groups.next().unwrap_or_default().into(),
    })
}

impl<'a> Request<'a> {
    fn read(state: &mut State<'_, '_>, name: &'a str, arguments: &[Value]) -> Result<Self, Error> {
        let (items, attribute, named): (&Value, Option<&str>, Kwargs) = from_args(arguments)?;
        if items.is_undefined() {
            return Err(wrong("there are no such rows: check the name"));
        } else if attribute.is_some() && name != "groupby" {
            return Err(wrong(format!("name the column as in `{name}(attribute=\"amount\")`")));
        }
        let (mut filter, mut items) = (name, as_text(items).clone());
        let mut attribute = attribute.or(named.get("attribute")?);
        let mut default = Value::UNDEFINED;
        let mut options = Vec::new();
        if name == "dictsort" {
            (filter, items) = ("sort", state.apply_filter("items", &[items])?);
            attribute = Some(if named.get::<Option<&str>>("by")? == Some("value") { "1" } else { "0" });
        }
        for option in named.args() {
            match (name, option) {
                (_, "attribute") | ("dictsort", "by") => {}
                ("groupby", "default") => default = named.get(option)?,
                _ => options.push((option.to_owned(), named.get(option)?)),
            }
        }
        let paths = match attribute {
            None if name == "groupby" => return Err(wrong("name the column as in `groupby(\"country\")`")),
            Some(several) if name == "sort" => several
                .split(',')
                .map(str::trim)
                .filter(|path| !path.is_empty())
                .map(|path| Some(path.to_owned()))
                .collect(),
            one => vec![one.map(str::to_owned)],
        };
        Ok(Self { filter, items, paths, default, options })
    }

    /// Applies the filter. `numeric` says of each key whether it is read as a number.
    fn run(&self, state: &mut State<'_, '_>, numeric: Vec<bool>) -> Result<(Groups, Vec<Seen>), Error> {
        let seen = Arc::new(Mutex::new(vec![Seen::default(); numeric.len()]));
        let keys: Vec<String> = (2..2 + numeric.len()).map(|place| place.to_string()).collect();
        let (paths, default, noted) = (self.paths.clone(), self.default.clone(), seen.clone());
        // The entries are made one by one, so that `min`, `max` and `unique` do not hold all rows.
        let entries = self.items.try_iter()?.enumerate().map(move |(place, item)| {
            let mut entry = vec![place.into(), item.clone()];
            let mut noted = noted.lock().unwrap_or_else(PoisonError::into_inner);
            for ((path, numeric), seen) in paths.iter().zip(&numeric).zip(noted.iter_mut()) {
                let key = key(&item, path.as_deref(), &default);
                seen.note(&key);
                entry.push(if *numeric { as_number(&key) } else { as_text(&key).clone() });
            }
            Value::from(entry)
        });
        let options = self.options.iter().cloned().chain([("attribute".to_owned(), keys.join(",").into())]);
        let arguments = [Value::make_one_shot_iterator(entries), options.collect::<Kwargs>().into()];
        let result = state.apply_filter(self.filter, &arguments)?;
        let list = |entries: Value| entries.try_iter().map(Iterator::collect::<Vec<_>>);
        let groups = match self.filter {
            "min" | "max" => vec![Vec::from_iter(Some(result).filter(|entry| !entry.is_undefined()))],
            "groupby" => result.try_iter()?.map(|group| list(part(&group, 1))).collect::<Result<_, _>>()?,
            _ => vec![list(result)?],
        };
        let seen = seen.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Ok((groups, seen))
    }

    fn group(&self, items: Vec<Value>) -> Value {
        let path = self.paths.first().and_then(Option::as_deref);
        let grouper = items.first().map_or_default(|item| key(item, path, &self.default));
        Value::from_object(Group { grouper, list: items.into() })
    }
}

impl Seen {
    fn note(&mut self, key: &Value) {
        if key.kind() == ValueKind::Seq {
            self.exact_number |= items(key).any(|part| Number::of(&part).is_some() && is_number(&part));
        } else if let Some(number) = Number::of(key) {
            self.exact_number |= !number.may_be_text;
            self.number_or_text |= number.may_be_text;
        }
        self.other |= matches!(as_text(key).kind(), ValueKind::String | ValueKind::Number) && exact(key).is_none();
    }
}

fn key(item: &Value, path: Option<&str>, default: &Value) -> Value {
    let Some(path) = path else { return item.clone() };
    let found = path.split('.').try_fold(item.clone(), |value, step| match step.parse() {
        Ok(place) => value.get_item_by_index(place),
        Err(_) => value.get_attr(step),
    });
    found.ok().filter(|key| !key.is_undefined()).unwrap_or_else(|| default.clone())
}

/// Numbers of every kind become the one kind that the engine can order. The texts in a list stay texts.
fn as_number(key: &Value) -> Value {
    if key.kind() == ValueKind::Seq {
        return items(key)
            .map(|part| if is_number(&part) { as_number(&part) } else { as_text(&part).clone() })
            .collect();
    }
    exact(key).map_or_else(|| key.clone(), Number::computed)
}

fn items(list: &Value) -> impl Iterator<Item = Value> {
    list.try_iter().into_iter().flatten()
}

fn part(list: &Value, place: usize) -> Value {
    list.get_item_by_index(place).unwrap_or_default()
}

fn places(groups: &Groups) -> Vec<Vec<Value>> {
    groups.iter().map(|entries| entries.iter().map(|entry| part(entry, 0)).collect()).collect()
}

/// As Jinja's groups are: a pair, whose parts also have names.
#[derive(Debug)]
struct Group {
    grouper: Value,
    list: Value,
}

impl Object for Group {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        match (key.as_usize(), key.as_str()) {
            (Some(0), _) | (_, Some("grouper")) => Some(self.grouper.clone()),
            (Some(1), _) | (_, Some("list")) => Some(self.list.clone()),
            _ => None,
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(2)
    }
}
