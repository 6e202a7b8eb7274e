//! `cargo xtask kind`: runs Ringfort in a local Kubernetes cluster with kind.
//!
//! `up` creates everything, and only what is missing if it is repeated. `update` deploys a changed
//! build: the operator is updated first and then restarts the pods one by one.

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::images;
use crate::shell::{TaskResult, command, output, run, show};

/// The name of kind's cluster.
const CLUSTER: &str = "ringfort";
/// The cluster's context for `kubectl` and `helm`.
const CONTEXT: &str = "kind-ringfort";

/// The subcommands of `cargo xtask kind`.
#[derive(Clone, Copy, Debug, clap::Subcommand)]
pub(crate) enum KindCommand {
    /// Create the cluster, the images, the operator and a store.
    Up,
    /// Deploy a changed build while clients work.
    Update,
}

/// Runs the command; `dry`: only prints what it would run.
pub(crate) fn execute(kind_command: KindCommand, quick: bool, dry: bool) -> TaskResult {
    let step = |command: &mut Command| {
        if dry {
            show(command);
            return Ok(());
        }
        run(command)
    };
    if matches!(kind_command, KindCommand::Up) {
        let there = output(command("kind").args(["get", "clusters"]));
        if dry || !there?.lines().any(|name| name == CLUSTER) {
            let mut create = command("kind");
            create.args(["create", "cluster", "--name", CLUSTER, "--config", "k8s/kind.yaml"]);
            step(&mut create)?;
        }
    }
    // A unique tag for each build: Kubernetes restarts pods only if the image's name changes.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let tag = format!("dev-{}", now.as_secs());
    if !dry {
        images::build(&tag, quick)?;
    }
    for archive in images::archives() {
        let mut load = command("kind");
        load.args(["load", "image-archive", "--name", CLUSTER]).arg(archive);
        step(&mut load)?;
    }
    // Neither Helm nor an operator of the same version changes the definition.
    let definition = ["apply", "--server-side", "--force-conflicts", "-f", "k8s/crd.yaml"];
    step(&mut kubectl(&definition))?;
    let mut install = command("helm");
    install.args(["upgrade", "--install", "ringfort-operator", "k8s/chart", "--wait"]);
    install.args(["--kube-context", CONTEXT, "--namespace", "ringfort-system"]);
    install.arg("--create-namespace");
    for (value, image) in [
        ("image", "ringfort-operator"),
        ("ringfortImage", "ringfort"),
        ("traceImage", "ringfort-trace"),
    ] {
        install.args(["--set".to_owned(), format!("{value}={image}:{tag}")]);
    }
    step(&mut install)?;
    if matches!(kind_command, KindCommand::Up) {
        step(&mut kubectl(&["apply", "-f", "k8s/examples/kind.yaml"]))?;
    }
    let image = format!("{{\"spec\":{{\"image\":\"ringfort:{tag}\"}}}}");
    step(&mut kubectl(&["patch", "kvs/shop", "--type=merge", "-p", &image]))?;
    // `kubectl wait` ignores conditions that were observed before the patch.
    step(&mut kubectl(&["wait", "kvs/shop", "--for=condition=Ready", "--timeout=5m"]))?;
    step(&mut kubectl(&["wait", "kvs/shop", "--for=condition=Reconciled", "--timeout=15m"]))?;
    println!("redis-cli -c -p 30000");
    Ok(())
}

fn kubectl(words: &[&str]) -> Command {
    let mut kubectl = command("kubectl");
    kubectl.args(["--context", CONTEXT]).args(words);
    kubectl
}
