//! Generated files: `cargo xtask fix` writes them, `cargo xtask verify` compares them.

use std::path::Path;

use operator::crd::definitions_yaml;

/// The operator's namespace in `k8s/operator.yaml`.
const NAMESPACE: &str = "ringfort-system";

fn assert_fresh(file: &str, wanted: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    if std::env::var_os("RINGFORT_BLESS").is_some() {
        std::fs::write(&path, wanted).expect("the file can be written");
    }
    let there = std::fs::read_to_string(&path).unwrap_or_default().replace("\r\n", "\n");
    assert!(there == wanted, "{file} is stale: cargo xtask fix");
}

#[test]
fn crd_yaml_is_up_to_date() {
    assert_fresh("k8s/crd.yaml", &definitions_yaml());
}

/// The chart's version and the tags of our images are the workspace's version.
fn with_version(file: &str) {
    let version = env!("CARGO_PKG_VERSION");
    let text =
        std::fs::read_to_string(Path::new("..").join(file)).expect("it is in the repository");
    let lines = text.lines().map(|line| match line.split_once(": ") {
        Some((name @ ("version" | "appVersion"), _)) => format!("{name}: {version}\n"),
        Some((name, image)) if image.starts_with("ringfort") && image.contains(':') => {
            format!("{name}: {}:{version}\n", image.split(':').next().unwrap_or_default())
        }
        _ => format!("{line}\n"),
    });
    assert_fresh(file, &lines.collect::<String>());
}

#[test]
fn manifests_without_helm_match_the_chart() {
    for file in ["k8s/chart/Chart.yaml", "k8s/chart/values.yaml", "k8s/examples/traced.yaml"] {
        with_version(file);
    }
    let page = format!(
        "# The operator in the namespace {NAMESPACE}. Generated from k8s/chart: cargo xtask fix.\n\
         apiVersion: v1\nkind: Namespace\nmetadata:\n  name: {NAMESPACE}\n---\n{}",
        rendered("operator.yaml")
    );
    assert_fresh("k8s/operator.yaml", &page);
    let page = format!(
        "# A tracer on every machine, for all stores (docs/operate/trace.md). Generated from k8s/chart: cargo xtask \
         fix.\n{}",
        rendered("trace.yaml")
    );
    assert_fresh("k8s/trace.yaml", &page);
}

#[test]
fn monitoring_without_helm_matches_the_chart() {
    let all = rendered("monitoring.yaml");
    let files = ["pod-monitor.yaml", "alerts.yaml", "dashboard.yaml"];
    let documents: Vec<&str> = all.split("---\n").collect();
    assert_eq!(documents.len(), files.len());
    for (file, document) in files.into_iter().zip(documents) {
        // The chart's default, which other installations replace.
        let document = document.replace("  labels: {}\n", "");
        let from = "# Generated from k8s/chart: cargo xtask fix.";
        assert_fresh(&format!("k8s/monitoring/{file}"), &format!("{from}\n{document}"));
    }
}

/// Renders a chart template with the default values. Works without Helm, since the templates
/// contain only plain values, whole files and one condition.
fn rendered(template: &str) -> String {
    let chart = |file: &str| {
        let path = Path::new("../k8s/chart").join(file);
        std::fs::read_to_string(path).expect("the chart has it").replace("\r\n", "\n")
    };
    let mut text = chart(&format!("templates/{template}"));
    for line in chart("values.yaml").lines().filter(|line| !line.starts_with('#')) {
        let (name, value) = line.split_once(": ").expect("values are plain");
        text = text.replace(&format!("{{{{ .Values.{name} }}}}"), value);
        text = text.replace(&format!("{{{{ toJson .Values.{name} }}}}"), value);
    }
    text = text.replace("{{ .Release.Namespace }}", NAMESPACE);
    // Render what is disabled by default, too.
    for name in ["trace", "monitoring"] {
        text = text.replace(&format!("{{{{- if .Values.{name} }}}}\n"), "");
    }
    text = text.replace("{{- end }}\n", "");
    let left = text.lines().find(|line| line.contains("{{") && !line.contains(".Files.Get"));
    assert_eq!(left, None, "the template contains more than plain values");
    let lines = text.lines().map(|line| match line.split('"').nth(1) {
        Some(file) if line.starts_with("{{ .Files.Get") => {
            let columns = line.split(' ').rev().nth(1).and_then(|word| word.parse().ok());
            indented(chart(file).trim_end(), columns.expect("it ends with `indent N`"))
        }
        _ => format!("{line}\n"),
    });
    let text: String = lines.collect();
    let start = text.find("\napiVersion").expect("there are objects");
    // With the comment that belongs to the first object.
    let comment = text[..start].rfind("\n").filter(|_| template == "monitoring.yaml");
    text[comment.unwrap_or(start) + 1..].to_owned()
}

/// As Helm's function `indent`.
fn indented(text: &str, columns: usize) -> String {
    text.lines().map(|line| format!("{:columns$}{line}\n", "")).collect()
}
