//! What a plugin in Python can use: the standard library, packages, its own files and the scratch directory.
//!
//! The probes are part of the new bundle in `authored`, because a second component would take a minute to build and compile.

use waybill_tests::BundleDirectory;

/// The last one has native code, and works without it.
const PACKAGES: &str = "xlsxwriter==3.2.9\ntzdata==2025.2\nmarkupsafe==3.0.3\n";

const FOUND: &str = r"[]
['old'] xy
EINVAL ENOTEMPTY EEXIST
EPERM ENOENT ENOTDIR
b'\x00ab\x00' ['left']
80 efbbbfc3a4 43
93fa True
2026-07-01 00:00:00+02:00
&lt; 3.2.9
['packed']
2000
";

/// Adds packages, files and probes to the sources of a new builder.
pub fn add(bundle: &BundleDirectory) -> anyhow::Result<()> {
    let source = String::from_utf8(bundle.read("builder/builder.py")?)?;
    bundle.write("builder/builder.py", &(source + include_str!("python_library.py")))?;
    bundle.write("builder/requirements.txt", PACKAGES)?;
    bundle.write("builder/data.txt", "packed")?;
    bundle.write("builder/.hidden.txt", "not packed")
}

/// Runs the probes. `warned` is what the build printed to standard error.
pub fn check(bundle: &BundleDirectory, warned: &str) -> anyhow::Result<()> {
    assert_eq!(warned.matches("has native code").count(), 1, "{warned}");
    assert!(warned.contains("the package markupsafe has native code"), "{warned}");
    for (key, code, told) in [
        ("probe", 0, ""),
        ("large", 4, "of which 251 MiB for files in /tmp, but memory_mib is 256"),
        ("many", 4, "1024 files"),
        ("native", 4, "markupsafe needs"),
        ("ssl", 4, "ssl.create_default_context needs a native library"),
        ("https", 4, "HTTPS cannot be used in a plugin"),
        ("ctypes", 4, "No module named '_ctypes'. This part"),
    ] {
        bundle.write("tests/contacts.toml", &format!("key = '{key}'\ngolden = 'golden/probe'"))?;
        bundle.write("tests/golden/probe", FOUND)?;
        let tested = bundle.author("test", &["--fault", "plain"])?;
        let said = String::from_utf8_lossy(&tested.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(tested.status.code() == Some(code) && said.contains(told), "{key}: {said}");
    }
    Ok(())
}
