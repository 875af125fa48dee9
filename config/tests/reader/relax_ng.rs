//! The schema `packaging/cluster.rng` and the reader agree. These tests run `xmllint`.

use super::with;
use belay_config::{read, read_bytes, relax_ng};
use roxmltree::Document;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The texts that `xmllint` finds valid.
fn valid(texts: &BTreeMap<String, Vec<u8>>) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let files: Vec<String> = (0..texts.len()).map(|number| format!("{number}.conf")).collect();
    for (file, text) in files.iter().zip(texts.values()) {
        fs::write(folder.path().join(file), text).unwrap();
    }
    let mut xmllint = Command::new("xmllint");
    xmllint.args(["--noout", "--relaxng"]).arg(fs::canonicalize(root().join("packaging/cluster.rng")).unwrap());
    let run = xmllint.args(&files).current_dir(&folder).output().expect("xmllint is in libxml2-utils");
    let said = String::from_utf8_lossy(&run.stderr);
    let names =
        files.iter().zip(texts.keys()).filter(|(file, _)| said.lines().any(|line| line == format!("{file} validates")));
    names.map(|(_, name)| name.clone()).collect()
}

#[test]
#[ignore = "needs xmllint"]
fn files_of_rhel_4_to_6_are_valid_and_broken_ones_are_not() {
    let mut texts = BTreeMap::new();
    for entry in fs::read_dir(root().join("tests/data/conf")).unwrap() {
        let path = entry.unwrap().path();
        texts.insert(path.file_name().unwrap().to_string_lossy().into_owned(), fs::read(path).unwrap());
    }
    let sound = texts.keys().cloned().collect::<Vec<_>>();
    assert_eq!(sound.len(), 3);
    let text = String::from_utf8(texts["rhel6.conf"].clone()).unwrap();
    for (right, wrong) in [
        ("</cluster>", ""),
        ("<clusternode ", "<clusternoed "),
        ("name=\"guest1\"", "nmae=\"guest1\""),
        ("config_version=\"101\"", ""),
        ("config_version=\"101\"", "config_version=\"new\""),
        ("<rm ", "stray text <rm "),
    ] {
        assert!(text.contains(right));
        texts.insert(format!("{wrong} for {right}"), text.replace(right, wrong).into_bytes());
    }
    assert_eq!(valid(&texts), sound);
}

/// A valid file with every element that the reader uses.
fn full() -> String {
    with(
        "<cman expected_votes='3'/><totem token='1000'/><qdevice host='q'/><witness use='auto'/>
<fence_daemon clean_start='0'/><notifications mail='root'/>
<rm><failoverdomains><failoverdomain name='d'><failoverdomainnode name='n1'/></failoverdomain></failoverdomains>
<placement><affinity name='near' vms='a b'/><anti-affinity name='far' vms='a c'/></placement>
<vm name='a' path='/'><action name='start' timeout='9'/></vm><vm name='b' path='/'/><vm name='c' path='/'/></rm>",
    )
    .replace("<fence>", "<altname name='b'/><fence>")
}

/// The text with another value for an attribute of the first element of this name, or without the attribute.
fn altered(text: &str, element: &str, attribute: &str, value: Option<&str>) -> String {
    let document = Document::parse(text).unwrap();
    let found = document.descendants().find(|node| node.has_tag_name(element));
    let found = found.unwrap_or_else(|| panic!("<{element}> is missing in the file of this test"));
    let new = value.map_or_else(String::new, |value| format!(" {attribute}='{value}'"));
    let end = found.range().start + 1 + element.len();
    let at = found.attribute_node(attribute).map_or(end..end, |present| present.range());
    let mut text = text.to_owned();
    text.replace_range(at, &new);
    text
}

#[test]
#[ignore = "needs xmllint"]
fn schema_and_reader_refuse_the_same_values() {
    let schema = relax_ng();
    let schema = Document::parse(&schema).unwrap();
    let defined = schema.descendants().filter(|node| node.has_tag_name("element") && node.attribute("name").is_some());
    let mut texts = BTreeMap::from([("unchanged".to_owned(), full().into_bytes())]);
    // No value in a service makes the reader refuse a file.
    for element in defined.take_while(|element| element.attribute("name") != Some("service")) {
        let name = element.attribute("name").unwrap();
        let attributes = element.descendants().filter(|node| node.has_tag_name("attribute"));
        for attribute in attributes.filter_map(|attribute| attribute.attribute("name")) {
            for value in [None, Some(""), Some("?"), Some("7"), Some("-1"), Some("Yes"), Some("10m"), Some("2 GiB")] {
                let text = altered(&full(), name, attribute, value);
                texts.insert(format!("{name} {attribute}={value:?}"), text.into_bytes());
            }
        }
    }
    assert!(texts.len() > 300, "{}", texts.len());
    let valid = valid(&texts);
    assert!(valid.contains(&"unchanged".to_owned()));
    let mut different = Vec::new();
    for (name, text) in &texts {
        let mut reading = read_bytes("f", text);
        // Earlier releases ignore these attributes, so the daemon must accept any value. Only commands refuse a wrong
        // one.
        let lenient = [
            "fence_daemon quorum_grace=",
            "fence_daemon release_nfs_locks=",
            "fence_daemon ride_out=",
            "fence_daemon silent_grace=",
            "vm self_fence=",
            "witness use=",
            "witness vote=",
        ];
        if lenient.iter().any(|attribute| name.starts_with(attribute)) {
            reading.refuse_new_mistakes(|| Some(full()));
        }
        let (reader, schema) = (!reading.has_errors(), valid.contains(name));
        // The reader ignores the interval of a VM's action.
        if name.starts_with("action interval") {
            continue;
        }
        // The schema does not know the limits of numbers, and how many nodes there are.
        let beyond = ["\"7\")", "\"-1\")", "two_node=Some(\"Yes\")"].iter().any(|end| name.ends_with(end));
        if reader != schema && !(schema && beyond) {
            different.push(format!("{name}: reader {reader}, schema {schema}"));
        }
    }
    assert_eq!(different, Vec::<String>::new(), "{}", read("f", &full()).render(false));
}
