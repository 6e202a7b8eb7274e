//! The Helm chart: as the archive that `helm install` and `helm push` take, and as an OCI archive for `oras`.

use std::path::Path;

use serde_json::{Value, json};

use super::VERSION;
use crate::oci::{Archive, tar};
use crate::shell::{TaskResult, read, root, run};

const FOLDER: &str = "k8s/chart";

pub(super) fn write(folder: &Path) -> TaskResult {
    let description = description(&read(&root().join(FOLDER).join("Chart.yaml"))?);
    let name = description["name"].as_str().ok_or("the chart has no name")?;
    let chart = folder.join(format!("{name}-{VERSION}.tgz"));
    // Helm expects a folder named as the chart, and files instead of links: the CRD is one.
    run(tar()
        .arg("--dereference")
        .arg(format!("--transform=s,^chart,{name},"))
        .args(["--create", "--gzip", "--file"])
        .arg(&chart)
        .args(["-C", "k8s", "chart"]))?;

    let archive = Archive::create(&folder.join(format!("{name}-{VERSION}-chart.tar")))?;
    let layer = archive.scratch("chart");
    std::fs::copy(&chart, &layer).map_err(|error| format!("{}: {error}", layer.display()))?;
    let layer = archive.add(&layer, "application/vnd.cncf.helm.chart.content.v1.tar+gzip")?;
    let config = archive.add_json(&description, "application/vnd.cncf.helm.config.v1+json")?;
    let mut manifest = archive.add_manifest(&config, &layer)?;
    manifest["annotations"] = json!({ "org.opencontainers.image.ref.name": VERSION });
    archive.finish(&manifest, None)
}

/// `Chart.yaml`, which has only plain values, as JSON.
fn description(text: &str) -> Value {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let values = lines.filter_map(|line| line.split_once(": "));
    values.map(|(name, value)| (name.to_owned(), Value::from(value))).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Helm refuses to install a chart with a value that its schema lacks.
    #[test]
    fn the_schema_has_exactly_the_values() {
        let file = |name: &str| read(&root().join(FOLDER).join(name)).unwrap();
        let names = |object: &Value| -> BTreeSet<String> {
            object.as_object().unwrap().keys().filter(|name| *name != "global").cloned().collect()
        };
        let schema: Value = serde_json::from_str(&file("values.schema.json")).unwrap();
        assert_eq!(names(&schema["properties"]), names(&description(&file("values.yaml"))));
    }
}
