//! Stubs of WASI, which the standard libraries of Rust, Python and JavaScript import.
//!
//! The runtime gets no arguments or environment, and no directory but that of `scratch`. Its standard streams go to the
//! log, so that authors see tracebacks. Any other function ends the call with a message that names it. The stubs let a
//! plugin reach nothing that the plugin interface does not.
//!
//! The clock stands still at the job's creation time, so libraries that read it (for a log or an archive's header) give
//! the same result in every call. Waiting on the clock is refused.
//!
//! Only builders get randomness. Any other plugin gets zeros, because its runtime may seed itself at start, and
//! what it computes must be the same in every call. The seed of hash maps is a constant for all, so that a map's order is
//! the same in every call.

use rand::TryRng as _;
use time::OffsetDateTime;
use wasmtime::StoreContextMut;
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, Linker, Resource, ResourceAny, ResourceType, Val};

use super::{State, scratch};
use crate::sandbox::bindings::log::Level;
use crate::sandbox::call_error::{HostTrap, LimitKind};
use waybill_bundle::World;

/// The WASI packages that have stubs.
const PACKAGES: [&str; 6] = ["cli", "clocks", "filesystem", "io", "random", "sockets"];
const VERSIONS: &str = "0.2.";
/// The most bytes in one write to a standard stream.
const MOST_BYTES: u64 = 4096;
/// The most random bytes in one request, which is the limit of JavaScript's `getRandomValues`.
const MOST_RANDOM_BYTES: u64 = 65_536;

/// The handle numbers of the standard streams.
const STDIN: u32 = 0;
const STDOUT: u32 = 1;
const STDERR: u32 = 2;
/// The handle number of every pollable.
const READY: u32 = 0;

/// True if there are stubs for this import.
pub(crate) fn is_served(import: &str) -> bool {
    let Some((interface, version)) = import.strip_prefix("wasi:").and_then(|rest| rest.split_once('@')) else {
        return false;
    };
    version.starts_with(VERSIONS) && interface.split_once('/').is_some_and(|(package, _)| PACKAGES.contains(&package))
}

/// Defines stubs for the component's WASI imports, under the exact versions that it names.
pub(crate) fn define(linker: &mut Linker<State>, component: &Component, world: World) -> wasmtime::Result<()> {
    let engine = component.engine();
    for (import, item) in component.component_type().imports(engine) {
        let ComponentItem::ComponentInstance(interface) = item.ty else { continue };
        if !is_served(import) {
            continue;
        }
        let name = import.split('@').next().unwrap_or(import);
        let mut instance = linker.instance(import)?;
        for (function, item) in interface.exports(engine) {
            match item.ty {
                ComponentItem::Resource(_) => {
                    instance.resource(function, ResourceType::host::<()>(), |mut store, number| {
                        let state = store.data_mut();
                        state.scratch.close(number, &mut state.consumption);
                        Ok(())
                    })?;
                }
                ComponentItem::ComponentFunc(_) => {
                    let asked = format!("{name}#{function}");
                    instance.func_new(function, move |mut store, _, arguments, results| {
                        let lent = release_handles(&mut store, arguments)?;
                        let clock = store.data().clock;
                        let value = match scratch::run(&mut store, &asked, &lent, arguments, || wall_clock(clock))? {
                            Some(value) => value,
                            None => run_stub(&mut store, world, &asked, lent.first().copied(), arguments)?,
                        };
                        // A function without a result has no slot for one.
                        if let Some(result) = results.first_mut() {
                            *result = value;
                        }
                        Ok(())
                    })?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Runs the stub of one function. The caller discards the value if the function has no result.
fn run_stub(
    store: &mut StoreContextMut<'_, State>,
    world: World,
    asked: &str,
    lent: Option<u32>,
    arguments: &[Val],
) -> wasmtime::Result<Val> {
    Ok(match asked {
        "wasi:cli/environment#get-environment" | "wasi:cli/environment#get-arguments" => Val::List(Vec::new()),
        "wasi:cli/environment#initial-cwd"
        | "wasi:cli/terminal-stdin#get-terminal-stdin"
        | "wasi:cli/terminal-stdout#get-terminal-stdout"
        | "wasi:cli/terminal-stderr#get-terminal-stderr" => Val::Option(None),
        "wasi:cli/stdin#get-stdin" => stream(store, STDIN)?,
        "wasi:cli/stdout#get-stdout" => stream(store, STDOUT)?,
        "wasi:cli/stderr#get-stderr" => stream(store, STDERR)?,
        "wasi:io/streams#[method]output-stream.check-write" => Val::Result(Ok(Some(Box::new(Val::U64(MOST_BYTES))))),
        "wasi:io/streams#[method]output-stream.write"
        | "wasi:io/streams#[method]output-stream.blocking-write-and-flush" => {
            log_stream(store, lent, arguments)?;
            Val::Result(Ok(None))
        }
        "wasi:io/streams#[method]output-stream.flush" | "wasi:io/streams#[method]output-stream.blocking-flush" => {
            Val::Result(Ok(None))
        }
        "wasi:io/streams#[method]input-stream.read" | "wasi:io/streams#[method]input-stream.blocking-read" => {
            Val::Result(Err(Some(Box::new(Val::Variant("closed".to_owned(), None)))))
        }
        // Only streams can be waited for, and they are always ready.
        "wasi:io/streams#[method]input-stream.subscribe" | "wasi:io/streams#[method]output-stream.subscribe" => {
            stream(store, READY)?
        }
        "wasi:io/poll#[method]pollable.ready" | "wasi:io/poll#[method]pollable.block" => Val::Bool(true),
        "wasi:cli/exit#exit" | "wasi:cli/exit#exit-with-code" => {
            return Err(wasmtime::Error::msg("it called exit; a plugin must return its result or a failure"));
        }
        "wasi:clocks/wall-clock#now" => wall_clock(store.data().clock),
        "wasi:clocks/wall-clock#resolution" => datetime(1, 0),
        "wasi:clocks/monotonic-clock#now" => Val::U64(0),
        "wasi:clocks/monotonic-clock#resolution" => Val::U64(1_000_000_000),
        "wasi:random/insecure-seed#insecure-seed" => Val::Tuple(vec![Val::U64(0), Val::U64(0)]),
        "wasi:random/random#get-random-bytes" | "wasi:random/insecure#get-insecure-random-bytes" => {
            let [Val::U64(most)] = arguments else { return Err(wrong_signature(asked)) };
            Val::List(random(world, *most)?.into_iter().map(Val::U8).collect())
        }
        "wasi:random/random#get-random-u64" | "wasi:random/insecure#get-insecure-random-u64" => {
            let bytes = random(world, 8)?;
            Val::U64(bytes.into_iter().fold(0, |number, byte| (number << 8) | u64::from(byte)))
        }
        _ => {
            let has = match world {
                World::Builder => "rows, a file under construction, randomness and a log",
                World::Destination => "the partner's endpoint and a log",
                World::Answers => "the partner's answer and a log",
            };
            return Err(wasmtime::Error::msg(format!(
                "it called {asked}, which is not available to a plugin: it has {has}, but no files outside /tmp, and no network, environment or running clock"
            )));
        }
    })
}

/// Releases the borrowed handles, as a call must before it returns, and returns their numbers.
fn release_handles(store: &mut StoreContextMut<'_, State>, arguments: &[Val]) -> wasmtime::Result<Vec<u32>> {
    let mut numbers = Vec::new();
    for argument in arguments {
        if let Val::Resource(handle) = argument {
            let handle = handle.try_into_resource::<()>(&mut *store)?;
            numbers.push(handle.rep());
        }
    }
    Ok(numbers)
}

fn stream(store: &mut StoreContextMut<'_, State>, number: u32) -> wasmtime::Result<Val> {
    Ok(Val::Resource(ResourceAny::try_from_resource(Resource::<()>::new_own(number), store)?))
}

/// Logs what was written to a standard stream.
fn log_stream(store: &mut StoreContextMut<'_, State>, stream: Option<u32>, arguments: &[Val]) -> wasmtime::Result<()> {
    let [_, Val::List(bytes)] = arguments else { return Err(wrong_signature("wasi:io/streams")) };
    let bytes: Vec<u8> =
        bytes.iter().filter_map(|byte| if let Val::U8(byte) = byte { Some(*byte) } else { None }).collect();
    store.data_mut().log_printed(if stream == Some(STDERR) { Level::Error } else { Level::Info }, &bytes);
    Ok(())
}

/// Converts a time for WASI, which cannot express times before 1970.
fn wall_clock(clock: OffsetDateTime) -> Val {
    datetime(u64::try_from(clock.unix_timestamp()).unwrap_or(0), clock.nanosecond())
}

fn datetime(seconds: u64, nanoseconds: u32) -> Val {
    Val::Record(vec![("seconds".to_owned(), Val::U64(seconds)), ("nanoseconds".to_owned(), Val::U32(nanoseconds))])
}

fn random(world: World, most: u64) -> wasmtime::Result<Vec<u8>> {
    if most > MOST_RANDOM_BYTES {
        let detail = format!("{most} random bytes were requested in one call, and the limit is {MOST_RANDOM_BYTES}");
        return Err(HostTrap::Limit { limit: LimitKind::HostCall, detail }.into());
    }
    let mut bytes = vec![0; usize::try_from(most)?];
    match world {
        World::Builder => rand::rngs::SysRng
            .try_fill_bytes(&mut bytes)
            .map_err(|error| HostTrap::Host(format!("the system's source of randomness failed: {error}")))?,
        World::Destination | World::Answers => {}
    }
    Ok(bytes)
}

fn wrong_signature(asked: &str) -> wasmtime::Error {
    wasmtime::Error::msg(format!("it called {asked} in a form that does not exist in WASI {VERSIONS}x"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wasi_is_answered_where_its_functions_are_synchronous_and_its_packages_known() {
        for (import, served) in [
            ("wasi:cli/environment@0.2.9", true),
            ("wasi:sockets/tcp@0.2.0", true),
            ("wasi:http/outgoing-handler@0.2.9", false),
            ("wasi:cli/environment@0.3.0", false),
            ("wasi:cli@0.2.9", false),
            ("waybill:partner/log@0.6.0", false),
        ] {
            assert_eq!(is_served(import), served, "{import}");
        }
    }

    #[test]
    fn a_destinations_randomness_is_none() {
        assert_eq!(random(World::Destination, 4).unwrap(), [0; 4]);
        assert_ne!(random(World::Builder, 32).unwrap(), [0; 32]);
        assert!(random(World::Builder, MOST_RANDOM_BYTES + 1).is_err());
    }
}
