//! Generates the references of the command line, the metrics and the Kubernetes resources, from what a user sees.

use std::collections::BTreeMap;
use std::process::Command;

use compat_tests::http;
use compat_tests::section::Section;
use compat_tests::standalone::program;
use compat_tests::up::Up;
use serde_json::Value;

use super::{cell, read};

#[test]
fn the_command_line_reference_has_every_subcommand() {
    section("cli", "--help").expect(&help(&[]));
}

#[test]
fn the_metrics_reference_has_every_metric() {
    // A node of a cluster with certificates has all metrics.
    let up = Up::start_encrypted(1, 1);
    let page = http::get(up.port, "/metrics").expect("the node answers");
    let comments = |marker: &str| -> BTreeMap<&str, &str> {
        page.lines().filter_map(|line| line.split_once(marker)?.1.split_once(' ')).collect()
    };
    let types = comments("# TYPE ");
    let mut text = "| metric | type | meaning |\n|---|---|---|\n".to_owned();
    for (name, help) in comments("# HELP ") {
        text.push_str(&format!("| `{name}` | {} | {} |\n", types[name], cell(help)));
    }
    section("metrics", "/metrics").expect(&text);
}

#[test]
fn the_resource_reference_has_every_field() {
    let mut text = String::new();
    for document in read("k8s/crd.yaml").split("\n---\n") {
        let definition: Value = serde_saphyr::from_str(document).expect("a definition in YAML");
        let kind = definition["spec"]["names"]["kind"].as_str().expect("a kind");
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        for part in ["spec", "status"] {
            text.push_str(&format!("## {kind}: `{part}`\n\n"));
            text.push_str("| field | type | default | meaning |\n|---|---|---|---|\n");
            text.push_str(&fields("", &schema["properties"][part]));
            text.push('\n');
        }
    }
    section("crd", "k8s/crd.yaml").expect(&text);
}

fn section(page: &str, source: &str) -> Section {
    let begin = format!(
        "<!-- generated from {source}: RINGFORT_BLESS=1 cargo xtask test manual::reference -->"
    );
    Section::after(&format!("reference/{page}.md"), &begin)
}

/// The help of a subcommand, followed by that of its own subcommands.
fn help(words: &[&str]) -> String {
    let output = Command::new(program()).args(words).arg("--help").output().expect("it runs");
    assert!(output.status.success(), "{words:?} has no help");
    let output = String::from_utf8(output.stdout).expect("help is text");
    // The settings have a page of their own.
    let own = output.split("\nSettings, for --set").next().unwrap_or_default();
    let lines: Vec<&str> = own.trim().lines().map(str::trim_end).collect();
    let title = [&["ringfort"], words].concat().join(" ");
    let mut text = format!("## {title}\n\n```text\n{}\n```\n\n", lines.join("\n"));
    let listed = lines.iter().skip_while(|line| **line != "Commands:").skip(1);
    let names = listed.take_while(|line| !line.is_empty()).filter_map(|line| {
        // The continuation of a description is indented further, and gives an empty name.
        line.strip_prefix("  ")?.split(' ').next().filter(|name| !["", "help"].contains(name))
    });
    for name in names {
        text.push_str(&help(&[words, &[name]].concat()));
    }
    text
}

/// A row for each field of an object, each followed by the rows of its own fields.
fn fields(prefix: &str, object: &Value) -> String {
    let properties: BTreeMap<&String, &Value> =
        object["properties"].as_object().into_iter().flatten().collect();
    let mut text = String::new();
    for (name, field) in properties {
        let is_required = object["required"].as_array().into_iter().flatten().any(|of| of == name);
        let default = match &field["default"] {
            Value::Null if is_required => "required".to_owned(),
            // The defaults of an object stand beside its fields.
            Value::Null | Value::Object(_) => String::new(),
            value => format!("`{value}`"),
        };
        let meaning = cell(field["description"].as_str().unwrap_or_default());
        text.push_str(&format!("| `{prefix}{name}` | {} | {default} | {meaning} |\n", kind(field)));
        text.push_str(&fields(&format!("{prefix}{name}."), field));
        text.push_str(&fields(&format!("{prefix}{name}[]."), &field["items"]));
    }
    text
}

fn kind(field: &Value) -> String {
    if let Some(values) = field["enum"].as_array() {
        let names = values.iter().filter_map(Value::as_str).map(|name| format!("`{name}`"));
        return names.collect::<Vec<_>>().join(", ");
    }
    match field["type"].as_str() {
        Some("array") => format!("list of {}", kind(&field["items"])),
        Some(name) => name.to_owned(),
        None if field["x-kubernetes-int-or-string"] == true => "integer or string".to_owned(),
        None => "any".to_owned(),
    }
}
