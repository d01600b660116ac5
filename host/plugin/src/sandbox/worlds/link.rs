//! Links the host's functions for each world, under the names of each version of the plugin interface.
//!
//! An import has the same types in all versions, so one implementation serves them all. If a version ever differs, the
//! linker refuses the mismatch when a component is prepared.

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource, ResourceType, WasmList};
use waybill_remote::{Reader, Writer};

use super::State;
use super::findings::v0_5::{self as findings_v0_5, spans};
use crate::sandbox::bindings::signing::{self, HostSealed, Sealed};
use crate::sandbox::bindings::{entropy, findings, input, log, output, remote, source, types};
use crate::sandbox::component::{InterfaceVersion, PACKAGE};
use crate::sandbox::resources::{OpenRows, OutputFile};
use waybill_bundle::World;

/// Links one function, given its name in the plugin interface, the method that implements it, and its arguments.
macro_rules! function {
    ($interface:expr, $name:literal, $method:path, $($argument:ident: $of:ty),*) => {
        $interface.func_wrap_async($name, |mut store: StoreContextMut<'_, State>, ($($argument,)*): ($($of,)*)| {
            Box::new(async move { $method(store.data_mut(), $($argument),*).await.map(|answer| (answer,)) })
        })?
    };
}

/// Links a resource together with the method that drops its handle.
macro_rules! resource {
    ($interface:expr, $name:literal, $of:ty, $drop:path) => {
        $interface.resource_async($name, ResourceType::host::<$of>(), |mut store, number| {
            Box::new(async move { $drop(store.data_mut(), Resource::new_own(number)).await })
        })?
    };
}

/// Links everything that a component of this world and version may import.
pub(crate) fn link(linker: &mut Linker<State>, world: World, version: InterfaceVersion) -> wasmtime::Result<()> {
    let name = |interface: &str| format!("{PACKAGE}/{interface}@{}", version.name());
    let _types_only = linker.instance(&name("types"))?;
    let _types_only = linker.instance(&name("settings"))?;
    linker.instance(&name("log"))?.func_wrap_async(
        "write",
        |mut store: StoreContextMut<'_, State>, (level, message): (log::Level, String)| {
            Box::new(async move { log::Host::write(store.data_mut(), level, message).await })
        },
    )?;
    match world {
        World::Builder => builder(linker, name),
        World::Destination => destination(linker, name),
        World::Answers => answers(linker, version, name),
    }
}

fn builder(linker: &mut Linker<State>, name: impl Fn(&str) -> String) -> wasmtime::Result<()> {
    let mut instance = linker.instance(&name("source"))?;
    resource!(instance, "rows", OpenRows, source::HostRows::drop);
    function!(instance, "open", source::Host::open, query: String, parameters: Vec<types::Setting>);
    function!(instance, "[method]rows.columns", source::HostRows::columns, rows: Resource<OpenRows>);
    function!(instance, "[method]rows.next", source::HostRows::next, rows: Resource<OpenRows>, most: u32);
    function!(instance, "[method]rows.next-batch", source::HostRows::next_batch, rows: Resource<OpenRows>);

    link_input(linker, &name("input"))?;
    let mut instance = linker.instance(&name("output"))?;
    resource!(instance, "file", OutputFile, output::HostFile::drop);
    // As a `Vec`, the list would be copied byte by byte.
    instance.func_wrap_async(
        "[method]file.write",
        |mut store: StoreContextMut<'_, State>, (file, list): (Resource<OutputFile>, WasmList<u8>)| {
            let bytes = list.as_le_slice(&store).to_vec();
            Box::new(
                async move { output::HostFile::write(store.data_mut(), file, bytes).await.map(|answer| (answer,)) },
            )
        },
    )?;
    function!(instance, "[method]file.reference", output::HostFile::reference, file: Resource<OutputFile>, word: String);
    function!(
        instance, "[method]file.label-rows", output::HostFile::label_rows,
        file: Resource<OutputFile>, query: String, labels: Vec<output::RowLabel>
    );
    let mut instance = linker.instance(&name("entropy"))?;
    function!(instance, "random", entropy::Host::random, bytes: u32);
    Ok(())
}

fn answers(
    linker: &mut Linker<State>,
    version: InterfaceVersion,
    name: impl Fn(&str) -> String,
) -> wasmtime::Result<()> {
    link_input(linker, &name("input"))?;
    let mut instance = linker.instance(&name("findings"))?;
    if matches!(version, InterfaceVersion::V0_4_0 | InterfaceVersion::V0_5_0) {
        function!(instance, "report", findings_v0_5::report, found: Vec<spans::Finding>);
        function!(instance, "report-statements", findings_v0_5::report_statements, found: Vec<spans::Statement>);
        function!(instance, "report-count", findings_v0_5::report_count, counted: spans::Count);
        function!(instance, "name-delivery", findings_v0_5::name_delivery, word: spans::Span, written: spans::Escaping);
        function!(instance, "set-notation", findings_v0_5::set_notation, written: spans::Notation);
    } else {
        function!(instance, "report", findings::Host::report, found: Vec<findings::Finding>);
        function!(instance, "keep-text", findings::Host::keep_text, text: String);
        function!(instance, "stop-at", findings::Host::stop_at, offset: u64, is_after_trailer: bool);
    }
    Ok(())
}

fn link_input(linker: &mut Linker<State>, name: &str) -> wasmtime::Result<()> {
    let mut instance = linker.instance(name)?;
    function!(instance, "size", input::Host::size,);
    function!(instance, "read", input::Host::read, offset: u64, most: u32);
    Ok(())
}

fn destination(linker: &mut Linker<State>, name: impl Fn(&str) -> String) -> wasmtime::Result<()> {
    let _types_only = linker.instance(&name("evidence"))?;
    link_signing(linker, &name("signing"))?;
    let mut instance = linker.instance(&name("remote"))?;
    resource!(instance, "reader", Reader, remote::HostReader::drop);
    function!(instance, "[method]reader.stat", remote::HostReader::stat, reader: Resource<Reader>, name: String);
    function!(
        instance, "[method]reader.entries", remote::HostReader::entries,
        reader: Resource<Reader>, directory: String, prefix: String, most: u32
    );
    function!(
        instance, "[method]reader.read", remote::HostReader::read,
        reader: Resource<Reader>, name: String, offset: u64, most: u32
    );
    // Only versions before 0.6.0 have this function.
    instance.func_wrap(
        "[method]reader.digest",
        |store: StoreContextMut<'_, State>, (reader, name, algorithm): (Resource<Reader>, String, String)| {
            Ok((store.data().table.get(&reader)?.digest(&name, &algorithm).map_err(super::convert::failure),))
        },
    )?;
    function!(
        instance, "[method]reader.ask", remote::HostReader::ask,
        reader: Resource<Reader>, route: String, request: remote::ApiRequest
    );
    resource!(instance, "writer", Writer, remote::HostWriter::drop);
    function!(
        instance, "[method]writer.make-directory", remote::HostWriter::make_directory,
        writer: Resource<Writer>, name: String
    );
    function!(instance, "[method]writer.send", remote::HostWriter::send, writer: Resource<Writer>);
    function!(instance, "[method]writer.publish", remote::HostWriter::publish, writer: Resource<Writer>);
    function!(instance, "[method]writer.publish-over", remote::HostWriter::publish_over, writer: Resource<Writer>);
    function!(
        instance, "[method]writer.put", remote::HostWriter::put,
        writer: Resource<Writer>, name: String, bytes: Vec<u8>
    );
    function!(instance, "[method]writer.chunks-to-stage", remote::HostWriter::chunks_to_stage, writer: Resource<Writer>);
    function!(
        instance, "[method]writer.stage", remote::HostWriter::stage,
        writer: Resource<Writer>, route: String, request: remote::ApiRequest
    );
    function!(
        instance, "[method]writer.commit", remote::HostWriter::commit,
        writer: Resource<Writer>, request: remote::ApiRequest
    );
    Ok(())
}

fn link_signing(linker: &mut Linker<State>, name: &str) -> wasmtime::Result<()> {
    let mut instance = linker.instance(name)?;
    resource!(instance, "sealed", Sealed, HostSealed::drop);
    function!(instance, "[static]sealed.text", HostSealed::text, text: String);
    function!(instance, "[static]sealed.body", HostSealed::body,);
    function!(instance, "[static]sealed.join", HostSealed::join, parts: Vec<Resource<Sealed>>);
    function!(instance, "[method]sealed.hash", HostSealed::hash, value: Resource<Sealed>, algorithm: signing::Digest);
    function!(instance, "[method]sealed.encode", HostSealed::encode, value: Resource<Sealed>, to: signing::Encoding);
    function!(
        instance, "[method]sealed.sign", HostSealed::sign,
        value: Resource<Sealed>, key: String, derivation: Vec<String>
    );
    Ok(())
}
