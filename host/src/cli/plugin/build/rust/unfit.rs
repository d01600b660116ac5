//! Names the crate that cannot be part of a plugin, the reason, and the author's dependency that brought it in.

use std::path::Path;

use super::compiler::{BARE, Compiler, WASI};

/// How the imports begin that only a browser can serve.
const BROWSER_IMPORTS: &str = "__wbindgen_placeholder__";

/// Why cargo failed, if a third-party crate is the cause.
pub(super) async fn in_failure(compiler: Compiler, sources: &Path, said: &str) -> Option<String> {
    if said.contains(BROWSER_IMPORTS) {
        return for_a_browser(compiler, sources).await;
    }
    let named_after = |start: &str| said.lines().find_map(|line| line.strip_prefix(start)?.split(['`', ' ']).next());
    let (name, reason) = match named_after("error: failed to run custom build command for `") {
        Some(name) if said.contains("cc-rs") => (name, "contains C, which cannot be compiled for"),
        Some(name) => (name, "has a build script that fails for"),
        None => (named_after("error: could not compile `")?, "does not compile for"),
    };
    explained(compiler, sources, name, &format!("{reason} {}", compiler.target())).await
}

/// Why a module that cargo has built cannot run, if a crate expects a browser.
pub(super) async fn in_module(compiler: Compiler, sources: &Path, module: &[u8]) -> Option<String> {
    let imports = module.windows(BROWSER_IMPORTS.len()).any(|bytes| bytes == BROWSER_IMPORTS.as_bytes());
    if compiler.target() == BARE && imports { for_a_browser(compiler, sources).await } else { None }
}

async fn for_a_browser(compiler: Compiler, sources: &Path) -> Option<String> {
    explained(compiler, sources, "wasm-bindgen", "calls a browser's JavaScript, which a plugin does not have").await
}

async fn explained(compiler: Compiler, sources: &Path, name: &str, reason: &str) -> Option<String> {
    let mut cargo = compiler.cargo(sources, "tree");
    let tree = cargo.args(["--edges", "normal,build", "--prefix", "depth"]).output().await.ok()?;
    let tree = String::from_utf8_lossy(&tree.stdout);
    let way = way_to(&tree, name)?;
    let added = way.first()?;
    let through = if way.len() > 1 { format!(" ({})", way.join(" -> ")) } else { String::new() };
    let other_target = if compiler.target() == BARE { format!("build for {WASI}, ") } else { String::new() };
    Some(format!(
        "the crate {name}{through} {reason}; {other_target}turn off the feature of {added} that needs it (`cargo add {added} --no-default-features`), or choose another crate"
    ))
}

/// The chain of crates from the author's dependency down to `name`, in a tree whose lines begin with their depth. It is
/// `None` for a crate from a local folder, because the compiler's errors are then about the author's own sources.
fn way_to<'a>(tree: &'a str, name: &str) -> Option<Vec<&'a str>> {
    let mut way = Vec::new();
    for line in tree.lines().skip(1) {
        let (depth, package) = line.split_at_checked(line.find(|character: char| !character.is_ascii_digit())?)?;
        way.truncate(depth.parse::<usize>().ok()?.saturating_sub(1));
        way.extend(package.split(' ').next());
        if way.last() == Some(&name) {
            return (!package.contains(" (/")).then_some(way);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_crates_of_others_are_blamed() {
        let tree = "0acme v0.1.0 (/acme)\n1ours v0.1.0 (/ours)\n2csv v1.4.0\n1zip v9.0.0\n2crc v1.0.0\n2zstd v0.14.0\n";
        assert_eq!(way_to(tree, "zstd"), Some(vec!["zip", "zstd"]));
        assert_eq!((way_to(tree, "acme"), way_to(tree, "ours")), (None, None));
    }
}
