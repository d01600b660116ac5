//! Links the host's functions for each world.

use wasmtime::StoreContextMut;
use wasmtime::component::{HasSelf, Linker, Resource, WasmList};
use waybill_bundle::World;

use super::State;
use crate::sandbox::bindings::answers::Answers;
use crate::sandbox::bindings::builder::Builder;
use crate::sandbox::bindings::destination::Destination;
use crate::sandbox::bindings::output::HostFile;
use crate::sandbox::component::{INTERFACE_VERSION, PACKAGE};
use crate::sandbox::resources::OutputFile;

/// Links everything that a component of this world may import.
pub(crate) fn link(linker: &mut Linker<State>, world: World) -> wasmtime::Result<()> {
    match world {
        World::Builder => {
            Builder::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
            replace_write(linker)
        }
        World::Destination => Destination::add_to_linker::<_, HasSelf<_>>(linker, |state| state),
        World::Answers => Answers::add_to_linker::<_, HasSelf<_>>(linker, |state| state),
    }
}

/// The generated function takes a `Vec`, into which the list would be copied byte by byte.
fn replace_write(linker: &mut Linker<State>) -> wasmtime::Result<()> {
    linker.allow_shadowing(true).instance(&format!("{PACKAGE}/output@{INTERFACE_VERSION}"))?.func_wrap_async(
        "[method]file.write",
        |mut store: StoreContextMut<'_, State>, (file, list): (Resource<OutputFile>, WasmList<u8>)| {
            let bytes = list.as_le_slice(&store).to_vec();
            Box::new(async move { HostFile::write(store.data_mut(), file, bytes).await.map(|answer| (answer,)) })
        },
    )?;
    linker.allow_shadowing(false);
    Ok(())
}
