//! Checks that COMPAT.md lists exactly the versions in the table of APIs, and that the tests named in it exist.

use std::path::Path;

use kafka_compat::api_table::APIS;

#[test]
fn the_page_lists_the_versions_of_the_table() {
    let page = include_str!("../../COMPAT.md");
    let rows: Vec<(String, String)> = page
        .lines()
        .filter_map(|line| {
            let cells: Vec<&str> = line.split('|').map(str::trim).collect();
            let key: i16 = cells.get(1)?.parse().ok()?;
            Some((
                format!("{key} {}", cells.get(2)?),
                (*cells.get(3)?).to_owned(),
            ))
        })
        .collect();
    let table: Vec<(String, String)> = APIS
        .iter()
        .map(|api| {
            let name = format!("{} {:?}", api.key as i16, api.key);
            (name, format!("{}-{}", api.min, api.max))
        })
        .collect();
    assert_eq!(rows, table);
}

#[test]
fn the_tests_that_the_page_names_exist() {
    let page = include_str!("../../COMPAT.md");
    let is_test = |word: &&str| {
        let extension = Path::new(word).extension();
        word.contains('/') && extension.is_some_and(|ending| ending == "rs" || ending == "py")
    };
    let named: Vec<&str> = page.split('`').skip(1).step_by(2).filter(is_test).collect();
    assert!(named.len() > 5);
    for name in named {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
        assert!(path.exists(), "{name}");
    }
}
