use std::fs;

use super::*;
use crate::destinations::tests::parse_for;
use crate::with_shared_table;

const SHARED: &str =
    "[shared]\ntime_zone = 'Europe/Berlin'\n[shared.queries.rows]\nsql = 'select :tenant'\nurl_env = 'CRM'\n";

/// A destination of five lines, whose id and tenant are both this number.
fn entry(number: u128, name: &str) -> String {
    let id = Uuid::from_u128(number);
    format!("[[destination]]\nid = '{id}'\nname = '{name}'\ntenant = '{id}'\npath = '/srv/{name}'\n")
}

fn read(main: &str, files: &[(&str, String)], database: Option<&DatabaseFacts>) -> DestinationList {
    let bundle = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = bundle.path().join(FOLDER).join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    parse_for(&DestinationTexts::with_main(bundle.path(), main).unwrap(), database).unwrap()
}

fn names(list: &DestinationList) -> Vec<&str> {
    list.entries.iter().map(|one| one.name.as_str()).collect()
}

#[test]
fn moving_a_key_to_shared_changes_no_digest() {
    let whole = entry(1, "a")
        + "time_zone = 'Europe/Berlin' # theirs\ncalendar.weekend = [\n'sunday']\nsettings = { header = 'no' }\n\
           [destination.queries.rows]\nsql = '''select :tenant /*\n[destination.rules]\n*/'''\nurl_env = 'CRM'\nrow_key = ['id']\nsend = 'once'\n\
           [[destination.rules.window]]\nfrom = '01:00'\nto = '09:00'\n\
           [[destination.schedule]]\nname = 'daily'\ncron = '0 6 * * *'";
    let facts = |list: DestinationList| {
        let [DestinationEntry { version, digests, .. }] = &list.entries[..] else { panic!("{list:?}") };
        format!("{:?}", (&version.digest, &version.query_digest, &version.description, &version.rows, digests))
    };
    let (expected, shared) = (facts(read(&whole, &[], None)), with_shared_table(&whole).unwrap());
    assert!(shared.contains("[shared]\ntime_zone = 'Europe/Berlin' # theirs\n"), "{shared}");
    assert_eq!(facts(read(&shared, &[], None)), expected);
    assert_eq!(with_shared_table(&whole.replace('\n', "\r\n")).unwrap(), shared.replace('\n', "\r\n"));
    let saved = format!("\u{feff}{}environment = 'test'\n", entry(1, "a")).replace('\n', "\r\n");
    assert_eq!(facts(read(&shared.replace(&entry(1, "a"), ""), &[("a.toml", saved)], None)), expected);
}

#[test]
fn a_destinations_own_keys_win() {
    let own = entry(1, "a") + "time_zone = 'UTC'\nqueries.rows.url_file = 'crm'\n";
    let one = &read(SHARED, &[("a.toml", own)], None).entries[0];
    assert_eq!((one.time_zone.as_deref(), one.queries["rows"].sql.as_str()), (Some("UTC"), "select :tenant"));
    assert!(matches!(one.queries["rows"].database, waybill_source::Database::UrlFile(_)));
}

#[test]
fn an_error_refuses_one_destination_and_names_its_file_and_line() {
    let main = format!("{SHARED}[shared.rules]\nserial = 5\n{}rules.serial.first = 1\n", entry(1, "good"));
    let sound = entry(2, "b") + "rules.serial.first = 1\n";
    for (file, text, told) in [
        ("b.toml", format!("{sound}prot = 22"), "destinations/b.toml line 7: unknown key `prot`"),
        ("b.toml", format!("{sound}environment = 'prod'"), "destinations/b.toml line 7: an environment is one of"),
        ("b.toml", format!("{sound}x ="), "destinations/b.toml line 7: this is not valid TOML"),
        ("b.toml", entry(2, "b"), "in destinations/b.toml is refused: destinations.toml line 7:"),
        ("b.toml", sound.replace("[[destination]]", ""), "line 2: a destination's keys belong below"),
        ("b.toml", String::new(), "add a [[destination]]"),
        ("b.toml.txt", sound.clone(), "its name must end in .toml"),
        ("test/b.toml", sound.clone(), "must be directly in destinations/"),
    ] {
        let list = read(&main, &[(file, text), ("b.toml~", sound.clone()), (".#b.toml", sound.clone())], None);
        let [refused] = &list.refused[..] else { panic!("{:?}", list.refused) };
        assert!(names(&list) == ["good"] && refused.to_string().contains(told), "{refused}");
    }
}

#[test]
fn without_a_shared_table_the_folder_is_not_read() {
    assert_eq!(names(&read(&entry(1, "a"), &[("b.toml", entry(2, "b"))], None)), ["a"]);
}

#[test]
fn a_database_takes_only_the_destinations_of_its_environment() {
    let of = |number, name| format!("{}environment = '{name}'\n", entry(number, name));
    let main = [entry(1, "plain"), of(2, "test"), of(3, "production"), of(4, "staging") + "faulty = 1"].concat();
    for (environment, taken, refused) in [
        (None, &["plain"][..], 3),
        (Some(Environment::Test), &["test"], 1),
        (Some(Environment::Production), &["plain", "production"], 0),
    ] {
        let list = read(&main, &[], Some(&DatabaseFacts { environment, names: HashMap::new() }));
        assert_eq!((&names(&list)[..], list.refused.len()), (taken, refused), "{environment:?}");
    }
}

#[test]
fn a_copy_never_takes_the_id_of_its_original() {
    let (files, id) = ([("a.toml", entry(1, "copy")), ("b.toml", entry(1, "original"))], Uuid::from_u128(1));
    assert_eq!(read(SHARED, &files, None).refused.len(), 2);
    let database = DatabaseFacts { environment: None, names: [(id, (id, "original".to_owned()))].into() };
    assert_eq!(names(&read(SHARED, &files, Some(&database))), ["original"]);
}

#[test]
fn another_tenant_does_not_inherit_all_rows() {
    let main = format!("{SHARED}all_rows = true\n{}", entry(1, "a"));
    assert_eq!(names(&read(&main, &[], None)), ["a"]);
    let files = [("b.toml", entry(2, "b")), ("c.toml", entry(3, "c") + "queries.rows.url_env = 'OWN'")];
    assert_eq!(names(&read(&main, &files, None)), ["c"]);
    let owner = format!("[shared]\ntenant = '{}'\ntenant_name = 'first'", Uuid::from_u128(1));
    let list = read(&main.replace("[shared]", &owner), &files, None);
    assert_eq!((names(&list), &list.entries[1].tenant_name), (vec!["a", "c"], &None));
}

#[test]
fn a_database_that_two_tenants_name_is_the_own_of_neither() {
    let files = [("b.toml", 2), ("c.toml", 3)]
        .map(|(file, id)| (file, entry(id, &file[..1]) + "queries.rows.url_env = 'SAME'"));
    assert_eq!(read(&format!("{SHARED}all_rows = true\n"), &files, None).refused.len(), 2);
}
