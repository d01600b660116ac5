//! The functions of `wasi:filesystem`, and those of `wasi:io/streams` for a file's streams.

use std::ops::Bound;

use wasmtime::StoreContextMut;
use wasmtime::component::{Resource, ResourceAny, Val};

use super::handles::{Access, Handle};
use super::tree::FileError::{self, Code};
use super::tree::{NodeId, ROOT};
use crate::sandbox::worlds::State;

const PATH: &str = "/tmp";
/// The most bytes in one read, and in one write to a stream. Each byte takes a whole `Val` of the limit on a host call.
const CHUNK_BYTES: usize = 32 << 10;

/// What a function returns when it succeeds.
enum Reply {
    Nothing,
    Value(Val),
    Opened(NodeId, Handle),
}

/// Runs a function of WASI, if it concerns the scratch directory. `lent` has the numbers of the handles among its
/// arguments, and `now` is the plugin's clock as a `datetime`.
pub(crate) fn run(
    store: &mut StoreContextMut<'_, State>,
    asked: &str,
    lent: &[u32],
    arguments: &[Val],
    now: impl Fn() -> Val,
) -> wasmtime::Result<Option<Val>> {
    let Some((interface, function)) = asked.split_once('#') else { return Ok(None) };
    let function = function.trim_start_matches("[method]");
    let state = store.data_mut();
    let reply = match (interface, function, lent) {
        ("wasi:filesystem/preopens", "get-directories", []) => {
            let root = opened(store, ROOT, Handle::Descriptor(Access { reads: true, writes: true }))?;
            return Ok(Some(Val::List(vec![Val::Tuple(vec![root, Val::String(PATH.to_owned())])])));
        }
        ("wasi:filesystem/types", "descriptor.is-same-object", [one, other]) => {
            let node = |number: &u32| state.scratch.handle(*number).map(|(node, _)| node);
            return Ok(Some(Val::Bool(node(one) == node(other))));
        }
        ("wasi:filesystem/types", "descriptor.rename-at", [from, to]) => rename(state, *from, *to, arguments),
        ("wasi:filesystem/types", "directory-entry-stream.read-directory-entry", [listing]) => {
            next_entry(state, *listing)
        }
        ("wasi:filesystem/types", _, [descriptor, ..]) => {
            let method = function.trim_start_matches("descriptor.");
            on_descriptor(state, *descriptor, method, arguments.get(1..).unwrap_or_default(), now)
        }
        ("wasi:io/streams", _, [stream]) => return on_stream(state, *stream, function, arguments),
        _ => return Ok(None),
    };
    Ok(Some(match reply {
        Ok(Reply::Nothing) => Val::Result(Ok(None)),
        Ok(Reply::Value(value)) => ok(value),
        Ok(Reply::Opened(node, handle)) => ok(opened(store, node, handle)?),
        Err(Code(code)) => Val::Result(Err(Some(Box::new(Val::Enum(code.to_owned()))))),
        Err(FileError::Full(trap)) => return Err(trap.into()),
    }))
}

fn on_descriptor(
    state: &mut State,
    descriptor: u32,
    method: &str,
    arguments: &[Val],
    now: impl Fn() -> Val,
) -> Result<Reply, FileError> {
    let State { scratch, consumption, .. } = state;
    let (node, access) = scratch.descriptor(descriptor)?;
    let is_allowed = match method {
        "read" | "read-via-stream" => scratch.tree.bytes(node).map(|_| access.reads)?,
        "write" | "write-via-stream" | "append-via-stream" | "set-size" => {
            scratch.tree.bytes(node).map(|_| access.writes)?
        }
        _ => true,
    };
    if !is_allowed {
        return Err(Code("bad-descriptor"));
    }
    Ok(match (method, arguments) {
        ("read-via-stream", [Val::U64(offset)]) => Reply::Opened(node, Handle::Input { offset: size(*offset) }),
        ("write-via-stream", [Val::U64(offset)]) => Reply::Opened(node, Handle::Output { offset: Some(size(*offset)) }),
        ("append-via-stream", []) => Reply::Opened(node, Handle::Output { offset: None }),
        ("read", [Val::U64(most), Val::U64(offset)]) => {
            let rest = scratch.tree.bytes(node)?.get(size(*offset)..).unwrap_or_default();
            let chunk = chunk_of(rest, *most);
            Reply::Value(Val::Tuple(vec![list(chunk), Val::Bool(chunk.len() == rest.len())]))
        }
        ("write", [Val::List(bytes), Val::U64(offset)]) => {
            scratch.tree.write(node, size(*offset), &bytes_of(bytes), consumption)?;
            Reply::Value(Val::U64(bytes.len() as u64))
        }
        ("set-size", [Val::U64(new)]) => scratch.tree.resize(node, size(*new), consumption).map(|()| Reply::Nothing)?,
        ("advise" | "sync" | "sync-data" | "set-times", _) => Reply::Nothing,
        ("get-type", []) => Reply::Value(type_of(scratch.tree.is_directory(node))),
        ("get-flags", []) => {
            let is_directory = scratch.tree.is_directory(node);
            let flags =
                [("read", access.reads), ("write", access.writes && !is_directory), ("mutate-directory", is_directory)];
            Reply::Value(Val::Flags(flags.iter().filter(|(_, set)| *set).map(|(name, _)| (*name).to_owned()).collect()))
        }
        ("read-directory", []) => {
            scratch.tree.entries(node).map(|_| Reply::Opened(node, Handle::Listing { last: String::new() }))?
        }
        ("stat", []) => Reply::Value(stat(state, node, &now())),
        ("stat-at", [_, Val::String(path)]) => {
            let found = scratch.tree.find(node, path)?.node()?;
            Reply::Value(stat(state, found, &now()))
        }
        ("metadata-hash", []) => Reply::Value(identity(node)),
        ("metadata-hash-at", [_, Val::String(path)]) => Reply::Value(identity(scratch.tree.find(node, path)?.node()?)),
        ("set-times-at", [_, Val::String(path), ..]) => {
            scratch.tree.find(node, path)?.node().map(|_| Reply::Nothing)?
        }
        ("open-at", [_, Val::String(path), Val::Flags(how), Val::Flags(access)]) => {
            open(state, node, path, how, access)?
        }
        ("create-directory-at", [Val::String(path)]) => {
            let place = scratch.tree.find(node, path)?;
            scratch.tree.create(&place, true).map(|_| Reply::Nothing)?
        }
        ("remove-directory-at" | "unlink-file-at", [Val::String(path)]) => {
            let place = scratch.tree.find(node, path)?;
            let removed = scratch.tree.remove(&place, method == "remove-directory-at")?;
            scratch.free_if_unused(removed, consumption);
            Reply::Nothing
        }
        // This is the answer for anything that exists and is not a link.
        ("readlink-at", [Val::String(path)]) => scratch.tree.find(node, path)?.node().and(Err(Code("invalid")))?,
        _ => return Err(Code("unsupported")),
    })
}

fn open(state: &mut State, base: NodeId, path: &str, how: &[String], access: &[String]) -> Result<Reply, FileError> {
    let has = |flags: &[String], name: &str| flags.iter().any(|flag| flag == name);
    let access = Access { reads: has(access, "read"), writes: has(access, "write") };
    let tree = &mut state.scratch.tree;
    let place = tree.find(base, path)?;
    let creates = has(how, "create") && !has(how, "directory") && (has(how, "exclusive") || place.node().is_err());
    let node = if creates { tree.create(&place, false)? } else { place.node()? };
    if has(how, "directory") {
        tree.entries(node)?;
    } else if access.writes {
        tree.bytes(node)?;
    }
    if has(how, "truncate") {
        tree.resize(node, 0, &mut state.consumption)?;
    }
    Ok(Reply::Opened(node, Handle::Descriptor(access)))
}

fn rename(state: &mut State, from: u32, to: u32, arguments: &[Val]) -> Result<Reply, FileError> {
    let [_, Val::String(old), _, Val::String(new)] = arguments else { return Err(Code("invalid")) };
    let scratch = &mut state.scratch;
    let from = scratch.tree.find(scratch.descriptor(from)?.0, old)?;
    let to = scratch.tree.find(scratch.descriptor(to)?.0, new)?;
    if let Some(replaced) = scratch.tree.rename(&from, &to)? {
        scratch.free_if_unused(replaced, &mut state.consumption);
    }
    Ok(Reply::Nothing)
}

fn next_entry(state: &mut State, listing: u32) -> Result<Reply, FileError> {
    let scratch = &mut state.scratch;
    let Some((directory, Handle::Listing { last })) = scratch.handle(listing) else {
        return Err(Code("bad-descriptor"));
    };
    let next = scratch.tree.entries(directory)?.range((Bound::Excluded(last), Bound::Unbounded)).next();
    let Some((name, node)) = next else { return Ok(Reply::Value(Val::Option(None))) };
    let entry = record([("type", type_of(scratch.tree.is_directory(*node))), ("name", Val::String(name.clone()))]);
    let last = name.clone();
    scratch.advance(listing, Handle::Listing { last });
    Ok(Reply::Value(Val::Option(Some(Box::new(entry)))))
}

/// Returns `None` for the standard streams, and for flushing and subscribing, which are the same for all streams.
fn on_stream(state: &mut State, stream: u32, function: &str, arguments: &[Val]) -> wasmtime::Result<Option<Val>> {
    let State { scratch, consumption, .. } = state;
    let Some((file, handle)) = scratch.handle(stream) else { return Ok(None) };
    let content = scratch.tree.bytes(file).unwrap_or_default();
    let closed = || Val::Result(Err(Some(Box::new(Val::Variant("closed".to_owned(), None)))));
    Ok(Some(match (handle, function, arguments) {
        (Handle::Input { offset }, "input-stream.read" | "input-stream.blocking-read", [_, Val::U64(most)]) => {
            let Some(rest) = content.get(offset..).filter(|rest| !rest.is_empty()) else { return Ok(Some(closed())) };
            let chunk = chunk_of(rest, *most);
            let (read, offset) = (list(chunk), offset + chunk.len());
            scratch.advance(stream, Handle::Input { offset });
            ok(read)
        }
        (Handle::Output { .. }, "output-stream.check-write", _) => ok(Val::U64(CHUNK_BYTES as u64)),
        (
            Handle::Output { offset },
            "output-stream.write" | "output-stream.blocking-write-and-flush",
            [_, Val::List(bytes)],
        ) => {
            let at = offset.unwrap_or(content.len());
            match scratch.tree.write(file, at, &bytes_of(bytes), consumption) {
                Ok(()) => {}
                Err(Code(_)) => return Ok(Some(closed())),
                Err(FileError::Full(trap)) => return Err(trap.into()),
            }
            scratch.advance(stream, Handle::Output { offset: offset.map(|offset| offset + bytes.len()) });
            Val::Result(Ok(None))
        }
        _ => return Ok(None),
    }))
}

fn opened(store: &mut StoreContextMut<'_, State>, node: NodeId, handle: Handle) -> wasmtime::Result<Val> {
    let number = store.data_mut().scratch.open(node, handle);
    Ok(Val::Resource(ResourceAny::try_from_resource(Resource::<()>::new_own(number), store)?))
}

fn stat(state: &State, node: NodeId, now: &Val) -> Val {
    let tree = &state.scratch.tree;
    let now = || Val::Option(Some(Box::new(now.clone())));
    record([
        ("type", type_of(tree.is_directory(node))),
        ("link-count", Val::U64(u64::from(!tree.is_removed(node)))),
        ("size", Val::U64(tree.bytes(node).unwrap_or_default().len() as u64)),
        ("data-access-timestamp", now()),
        ("data-modification-timestamp", now()),
        ("status-change-timestamp", now()),
    ])
}

/// C libraries take the lower half for the inode's number, which must not be zero.
fn identity(node: NodeId) -> Val {
    record([("lower", Val::U64(node + 1)), ("upper", Val::U64(0))])
}

fn type_of(is_directory: bool) -> Val {
    Val::Enum(if is_directory { "directory" } else { "regular-file" }.to_owned())
}

fn record<const FIELDS: usize>(fields: [(&str, Val); FIELDS]) -> Val {
    Val::Record(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

fn ok(value: Val) -> Val {
    Val::Result(Ok(Some(Box::new(value))))
}

fn size(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

fn chunk_of(rest: &[u8], most: u64) -> &[u8] {
    rest.get(..size(most).min(CHUNK_BYTES)).unwrap_or(rest)
}

fn list(bytes: &[u8]) -> Val {
    Val::List(bytes.iter().copied().map(Val::U8).collect())
}

fn bytes_of(list: &[Val]) -> Vec<u8> {
    list.iter().filter_map(|byte| if let Val::U8(byte) = byte { Some(*byte) } else { None }).collect()
}
