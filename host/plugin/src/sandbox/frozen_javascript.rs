//! Recognises a JavaScript component that was built without randomness or a clock, as Waybill 0.2.0 built them.
//!
//! Its compiler has put constants in their place, so every file gets the same "random" values and the date of the build.

use wit_component::DecodedWasm;

/// The compiler names itself in the component's last section.
const COMPILER: &[u8] = b"ComponentizeJS";
const LAST_BYTES: usize = 1024;

/// Returns the warning for people. A broken component gets none here: loading refuses it.
pub(crate) fn warning(file: &str, component: &[u8]) -> Option<String> {
    let end = component.get(component.len().saturating_sub(LAST_BYTES)..)?;
    if !end.windows(COMPILER.len()).any(|bytes| bytes == COMPILER) {
        return None;
    }
    // The decoder can panic on a broken file.
    let decoded = std::panic::catch_unwind(|| wit_component::decode(component).ok()).ok()??;
    let DecodedWasm::Component(resolve, world) = decoded else { return None };
    let imports: Vec<String> =
        resolve.worlds.get(world)?.imports.keys().map(|key| resolve.name_world_key(key)).collect();
    let has = |interface: &str| imports.iter().any(|import| import.starts_with(interface));
    (!has("wasi:random/random@") || !has("wasi:clocks/wall-clock@")).then(|| {
        format!(
            "{file} was built from JavaScript without randomness or a clock, so Math.random(), crypto.randomUUID() and new Date() give the same values in every job; build it again with `waybill plugin build`"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_component_of_the_javascript_compiler_is_warned_of() {
        let without_imports = b"\0asm\x0d\0\x01\0".as_slice();
        let producers = b"\0\x29\x09producers\x01\x0cprocessed-by\x01\x0eComponentizeJS\0".as_slice();
        assert_eq!(warning("builder.wasm", without_imports), None);
        assert!(warning("builder.wasm", &[without_imports, producers].concat()).unwrap().contains("build it again"));
    }
}
