//! The examples of `destinations.toml` in the shipped bundles. An operator copies one, so a host must be able to read each.

use waybill_bundle::{Limits, Manifest, Member};
use waybill_plugin::examine_all;
use waybill_tests::files::copy;
use waybill_tests::{BundleDirectory, repository};

/// The example with its host key placeholders filled in, in the form that `ssh-keygen -lf -` prints.
fn filled_in(example: &str) -> String {
    let lines = example.lines().map(|line| match line.split_once("SHA256:replace this with") {
        Some((before, _)) => format!("{before}SHA256:{}\"]", "A".repeat(43)),
        None => line.to_owned(),
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// All examples are put into one partners directory, as an operator who tries everything would have them.
#[test]
fn plg_01_every_shipped_example_is_read_with_its_bundle_and_beside_the_others() -> anyhow::Result<()> {
    let partners = tempfile::tempdir()?;
    let mut shipped = 0;
    for entry in std::fs::read_dir(repository().join("plugins/bundles"))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let bundle = BundleDirectory::shipped(&name)?;
        let example = String::from_utf8(bundle.read("destinations.example.toml")?)?;
        bundle.write("destinations.toml", &filled_in(&example))?;
        copy(&bundle.path(), &partners.path().join(&name))?;
        shipped += 1;
    }
    let all = examine_all(partners.path(), &Limits::most())?;
    assert_eq!((all.len(), shipped > 10), (shipped, true));
    for examined in &all {
        let problems: Vec<String> = examined.problems.iter().map(ToString::to_string).collect();
        assert_eq!(problems, [""; 0], "{}", examined.bundle);
        assert!(!examined.destinations.is_empty(), "{}", examined.bundle);
        for destination in &examined.destinations {
            let of = format!("{}, {}", examined.bundle, destination.name);
            // The example defines exactly the queries that the plugins ask for.
            let members = examined.manifest.iter().flat_map(Manifest::members).filter_map(Member::data);
            let named = destination.settings.iter().filter(|(name, _)| name == "query").map(|(_, value)| value);
            let mut asked: Vec<&String> = named.chain(members.map(|member| &member.query)).collect();
            asked.sort();
            assert_eq!(asked, destination.queries.iter().collect::<Vec<_>>(), "{of}");
        }
    }
    Ok(())
}
