//! `ringfort-operator`: reconciles KVStores on Kubernetes, or prints the
//! CustomResourceDefinitions.

use std::io::IsTerminal;
use std::net::IpAddr;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use kube::Client;
use operator::crd::definitions_yaml;
use operator::objects::{Defaults, assigns_users};
use operator::run::{Options, RunError, run};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// The server image of the same version.
const IMAGE: &str = concat!("ringfort:", env!("CARGO_PKG_VERSION"));

/// Runs Ringfort clusters on Kubernetes, described by KVStore resources.
#[derive(Debug, Parser)]
#[command(name = "ringfort-operator", version = version::WITH_COMMIT)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Reconcile KVStores while this instance holds the leader-election lease.
    Run(RunArgs),
    /// Print the CustomResourceDefinitions, for `kubectl apply -f -`.
    Crd,
}

#[derive(Debug, Args)]
struct RunArgs {
    /// Reconcile only the stores in this namespace [default: all namespaces].
    #[arg(long)]
    namespace: Option<String>,
    /// The namespace of the leader-election lease.
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    lease_namespace: String,
    /// This instance's name in the lease; must be unique among the operators.
    #[arg(long, env = "POD_NAME", default_value = "ringfort-operator")]
    identity: String,
    /// The server image of stores that do not set `spec.image`.
    #[arg(long, env = "RINGFORT_IMAGE", default_value = IMAGE)]
    image: String,
    /// This instance's address. If it is IPv6, the stores' nodes listen at IPv6 addresses too.
    #[arg(long, env = "POD_IP", default_value = "0.0.0.0")]
    pod_ip: IpAddr,
    /// How many stores restart their pods at the same time after the operator was upgraded. A store
    /// whose spec changes does not wait.
    #[arg(long, env = "CONCURRENT_UPGRADES", default_value_t = 1,
          value_parser = clap::value_parser!(u16).range(1..))]
    concurrent_upgrades: u16,
}

fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::Crd => {
            print!("{}", definitions_yaml());
            Ok(())
        }
        Command::Run(args) => operate(args),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ringfort-operator: {error}");
            ExitCode::FAILURE
        }
    }
}

fn operate(args: RunArgs) -> Result<(), RunError> {
    let filter = std::env::var("RUST_LOG").ok().and_then(|text| text.parse::<Targets>().ok());
    let filter = filter.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let log = tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE);
    let log = log.with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal());
    log.finish().with(filter).init();
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        let client = Client::try_default().await.map_err(RunError::Connect)?;
        let assigns_users = assigns_users(&client).await?;
        let has_ipv6 = args.pod_ip.is_ipv6();
        let defaults = Defaults { image: args.image, has_ipv6, assigns_users };
        let options = Options {
            namespace: args.namespace,
            lease_namespace: args.lease_namespace,
            identity: args.identity,
            defaults,
            concurrent_upgrades_max: args.concurrent_upgrades.into(),
        };
        run(client, options).await
    })
}
