//! The WebAssembly engine of the process, and the resource limits of a call.
//!
//! A thread advances the epoch every 10 ms and a plugin yields at each step, so that the call's timeout can drop it.
//! Memory, tables and handles are limited for the whole store. Instances take their memory from a pool if the machine
//! allows one.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use wasmtime::{Config, Enabled, Engine, EngineWeak, PoolingAllocationConfig, ResourceLimiter, Strategy};

use crate::error::PluginError;
use crate::sandbox::call_error::{HostTrap, LimitKind};
use crate::sandbox::measure::Usage;

/// The longest time that a plugin computes before it yields.
pub(crate) const TICK: Duration = Duration::from_millis(10);
/// The most elements in all tables of one call. JavaScript's engine, the largest seen, starts with 7,690.
const TABLE_ELEMENTS: usize = 100_000;
/// The most core instances, memories or tables in one call. A JavaScript or Python plugin needs about ten.
const INSTANCES: u32 = 64;
/// The most concurrent calls in a process. The pool is sized for this many ordinary calls.
const CALLS: u32 = 1024;
/// This much of each memory or table is reset by copying, which is cheaper than unmapping it and faulting it in.
const KEPT_BYTES: usize = 512 << 10;

/// The WebAssembly features that plugins may use.
pub(crate) fn config() -> Config {
    let mut config = Config::new();
    config.epoch_interruption(true);
    config.concurrency_support(false);
    // No known plugin needs these features, and each adds attack surface.
    config.wasm_memory64(false);
    config.wasm_relaxed_simd(false);
    config.wasm_tail_call(false);
    config.wasm_multi_memory(false);
    config
}

/// How many calls fit into the address space. Each memory reserves 4 GiB plus guards, to avoid bounds checks.
pub(crate) fn calls_at_once() -> usize {
    const CALL_BYTES: u64 = (4 << 30) + (128 << 20);
    const HOST_BYTES: u64 = 2 << 30;
    let room = getrlimit(Resource::As).current.unwrap_or(u64::MAX).saturating_sub(HOST_BYTES) / CALL_BYTES;
    usize::try_from(room.clamp(1, CALLS.into())).unwrap_or(1)
}

/// Configures the address space that calls reuse. Wasmtime resets what the previous call wrote.
fn pool() -> PoolingAllocationConfig {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_stacks(2 * CALLS).total_memories(2 * CALLS).total_tables(8 * CALLS);
    pool.table_elements(TABLE_ELEMENTS).max_tables_per_module(INSTANCES);
    // These reserve nothing, and `Consumption` has the limits.
    pool.total_component_instances(u32::MAX).total_core_instances(u32::MAX);
    pool.max_component_instance_size(1 << 30).max_core_instance_size(1 << 30);
    pool.max_unused_warm_slots(8);
    // From Linux 6.7 on, the kernel tells which pages were written.
    if PoolingAllocationConfig::is_pagemap_scan_available() {
        pool.pagemap_scan(Enabled::Auto).linear_memory_keep_resident(KEPT_BYTES).table_keep_resident(KEPT_BYTES);
    }
    pool
}

/// Creates the engine with a pool, unless the machine limits address space or would count the pool as used memory.
fn engine(compiler: Strategy) -> wasmtime::Result<Engine> {
    let is_strict = std::fs::read_to_string("/proc/sys/vm/overcommit_memory").is_ok_and(|mode| mode.trim() == "2");
    let is_limited = [Resource::As, Resource::Data].into_iter().any(|resource| getrlimit(resource).current.is_some());
    if !is_strict && !is_limited {
        match Engine::new(config().strategy(compiler).allocation_strategy(pool())) {
            Ok(engine) => return Ok(engine),
            Err(error) => tracing::debug!(%error, "there is no address space for a pool"),
        }
    }
    tracing::info!(calls_at_once = calls_at_once(), "address space is limited, so plugins run without a pool");
    Engine::new(config().strategy(compiler))
}

/// The process's engine. The first caller sets it up.
pub(crate) fn start() -> Result<Engine, PluginError> {
    static SHARED: Mutex<Option<EngineWeak>> = Mutex::new(None);
    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(engine) = shared.as_ref().and_then(EngineWeak::upgrade) {
        return Ok(engine);
    }
    let engine = start_with(Strategy::Cranelift)?;
    *shared = Some(engine.weak());
    Ok(engine)
}

/// Sets up an engine and starts its ticker, which ends with the engine.
pub(crate) fn start_with(compiler: Strategy) -> Result<Engine, PluginError> {
    let engine = engine(compiler).map_err(PluginError::Engine)?;
    let weak = engine.weak();
    std::thread::Builder::new()
        .name("plugin-epoch".to_owned())
        .spawn(move || {
            loop {
                std::thread::sleep(TICK);
                match weak.upgrade() {
                    Some(engine) => engine.increment_epoch(),
                    None => break,
                }
            }
        })
        .map_err(PluginError::Ticker)?;
    Ok(engine)
}

/// The memory and table elements that one call has allocated, and its limit.
#[derive(Debug)]
pub(crate) struct Consumption {
    memory_bytes: usize,
    /// The files in the scratch directory, which share the limit with the memories.
    file_bytes: usize,
    memory_limit_bytes: usize,
    table_elements: usize,
    usage: Usage,
}

impl Consumption {
    pub(crate) fn new(memory_limit_bytes: usize, usage: Usage) -> Self {
        Self { memory_bytes: 0, file_bytes: 0, memory_limit_bytes, table_elements: 0, usage }
    }

    pub(crate) fn grow_files(&mut self, bytes: usize) -> Result<(), HostTrap> {
        let file_bytes = self.file_bytes.saturating_add(bytes);
        self.admit(self.memory_bytes, file_bytes)
    }

    pub(crate) fn shrink_files(&mut self, bytes: usize) {
        self.file_bytes = self.file_bytes.saturating_sub(bytes);
    }

    /// Records these sizes, unless together they exceed the limit.
    fn admit(&mut self, memory_bytes: usize, file_bytes: usize) -> Result<(), HostTrap> {
        let total = memory_bytes.saturating_add(file_bytes);
        if total > self.memory_limit_bytes {
            let files = match file_bytes.div_ceil(1 << 20) {
                0 => String::new(),
                mib => format!(", of which {mib} MiB for files in /tmp"),
            };
            return Err(HostTrap::Limit {
                limit: LimitKind::Memory,
                detail: format!(
                    "it requested {} MiB{files}, but memory_mib is {} under [limits] in partner.toml",
                    total.div_ceil(1 << 20),
                    self.memory_limit_bytes >> 20
                ),
            });
        }
        (self.memory_bytes, self.file_bytes) = (memory_bytes, file_bytes);
        self.usage.memory(total);
        Ok(())
    }
}

/// Growth past the limit traps. With a `-1`, the author would see only that the allocator gave up.
impl ResourceLimiter for Consumption {
    fn memory_growing(&mut self, current: usize, desired: usize, _maximum: Option<usize>) -> wasmtime::Result<bool> {
        let total = self.memory_bytes.saturating_add(desired.saturating_sub(current));
        self.admit(total, self.file_bytes)?;
        Ok(true)
    }

    fn table_growing(&mut self, current: usize, desired: usize, _maximum: Option<usize>) -> wasmtime::Result<bool> {
        let total = self.table_elements.saturating_add(desired.saturating_sub(current));
        if total > TABLE_ELEMENTS {
            return Err(HostTrap::Limit {
                limit: LimitKind::Memory,
                detail: format!("it requested tables of {total} elements, and the limit is {TABLE_ELEMENTS}"),
            }
            .into());
        }
        self.table_elements = total;
        Ok(true)
    }

    fn instances(&self) -> usize {
        INSTANCES as usize
    }

    fn tables(&self) -> usize {
        INSTANCES as usize
    }

    fn memories(&self) -> usize {
        INSTANCES as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_bounded_over_all_memories_of_a_store() {
        let mut consumption = Consumption::new(100, Usage::default());
        assert!(consumption.memory_growing(0, 60, None).unwrap());
        let error = consumption.memory_growing(0, 60, None).unwrap_err();
        assert!(error.to_string().contains("it requested 1 MiB, but memory_mib is 0"), "{error}");
        assert!(consumption.memory_growing(60, 100, None).unwrap(), "a refused growth takes nothing");
    }

    #[test]
    fn the_ticker_advances_the_epoch_and_ends_with_the_engine() {
        let engine = start().unwrap();
        assert!(Engine::same(&engine, &start().unwrap()));
        let weak = engine.weak();
        drop(engine);
        // The ticker holds the engine only while it increments.
        while weak.upgrade().is_some() {
            std::thread::yield_now();
        }
    }

    #[test]
    fn table_elements_are_bounded_over_all_tables_of_a_store() {
        let mut consumption = Consumption::new(0, Usage::default());
        assert!(consumption.table_growing(0, TABLE_ELEMENTS, None).unwrap());
        let error = consumption.table_growing(0, 1, None).unwrap_err();
        assert!(error.to_string().contains("100001 elements, and the limit is 100000"), "{error}");
    }

    /// It exports a memory of one page, whose first byte is 7.
    const WITH_MEMORY: &[u8] =
        b"\0asm\x01\0\0\0\x05\x03\x01\0\x01\x07\x05\x01\x01m\x02\0\x0b\x07\x01\0\x41\0\x0b\x01\x07";

    #[test]
    fn a_call_finds_nothing_of_the_one_before_it_in_the_pool() {
        let engine = Engine::new(config().allocation_strategy(pool())).unwrap();
        let module = wasmtime::Module::from_binary(&engine, WITH_MEMORY).unwrap();
        let mut places = std::collections::HashSet::new();
        // These sizes lie below and above `KEPT_BYTES`.
        for pages in [1, 64, 1, 64] {
            let mut store = wasmtime::Store::new(&engine, ());
            store.set_epoch_deadline(1);
            let instance = wasmtime::Instance::new(&mut store, &module, &[]).unwrap();
            let memory = instance.get_memory(&mut store, "m").unwrap();
            assert_eq!(memory.grow(&mut store, pages).unwrap(), 1);
            let (first, rest) = memory.data(&store).split_first().unwrap();
            assert!(*first == 7 && rest.iter().all(|byte| *byte == 0));
            memory.data_mut(&mut store).fill(0xff);
            places.insert(memory.data_ptr(&store));
        }
        assert_eq!(places.len(), 1, "they did not take turns in one place");
    }

    #[test]
    fn a_store_has_at_most_64_instances_and_64_tables() {
        let engine = engine(Strategy::Cranelift).unwrap();
        // This module has nothing but the given number of empty function tables.
        let module = |tables: u8| {
            let mut bytes = b"\0asm\x01\0\0\0".to_vec();
            bytes.extend([4, 1 + 3 * tables, tables]);
            bytes.extend([0x70_u8, 0, 0].repeat(usize::from(tables)));
            wasmtime::Module::from_binary(&engine, &bytes).unwrap()
        };
        for (tables, times, words) in [(0, 64, "instance count too high at 65"), (16, 4, "table count too high at 65")]
        {
            let mut store = wasmtime::Store::new(&engine, Consumption::new(0, Usage::default()));
            store.limiter(|consumption| consumption);
            let within = module(tables);
            for _ in 0..times {
                wasmtime::Instance::new(&mut store, &within, &[]).unwrap();
            }
            let error = wasmtime::Instance::new(&mut store, &module(1), &[]).unwrap_err();
            assert!(error.root_cause().to_string().contains(words), "{error}");
        }
    }
}
