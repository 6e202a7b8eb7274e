//! The list of all client programs. `clients/README.md` describes them.

use std::path::Path;
use std::process::Command;

use super::{installed, node, python, source};

/// The kind of server that a client connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Deployment {
    /// A standalone server.
    Standalone,
    /// A cluster, whose nodes the client discovers.
    Cluster,
    /// One node of a cluster that forwards commands, as behind a load balancer.
    Forwarding,
}

impl Deployment {
    /// All deployments.
    pub const ALL: [Deployment; 3] =
        [Deployment::Standalone, Deployment::Cluster, Deployment::Forwarding];

    /// Its name in tables.
    pub fn name(self) -> &'static str {
        match self {
            Deployment::Standalone => "standalone",
            Deployment::Cluster => "cluster",
            Deployment::Forwarding => "forwarding",
        }
    }
}

/// A client library, or a framework on top of one.
pub struct Client {
    /// Its name, which is also the program's first argument.
    pub name: &'static str,
    /// Its language.
    pub language: &'static str,
    /// The file that pins its version, and the text before the version in that file. Or no file, and the
    /// origin of the version.
    pin: (&'static str, &'static str),
    /// The RESP versions to test; 0 stands for the library's default.
    pub protocols: &'static [u8],
    /// The deployments that it supports.
    pub deployments: &'static [Deployment],
    program: fn() -> Command,
}

const SINGLE_NODE: &[Deployment] = &[Deployment::Standalone, Deployment::Forwarding];

/// All clients.
pub const CLIENTS: [Client; 10] = [
    Client {
        name: "redis-py",
        language: "Python",
        pin: ("python/requirements.txt", "\nredis=="),
        protocols: &[2, 3],
        deployments: &Deployment::ALL,
        program: || python("clients.py"),
    },
    Client {
        name: "redis-py asyncio",
        language: "Python",
        pin: ("python/requirements.txt", "\nredis=="),
        protocols: &[2, 3],
        deployments: &Deployment::ALL,
        program: || python("clients.py"),
    },
    Client {
        name: "ioredis",
        language: "JavaScript",
        pin: ("node/package.json", "\"ioredis\": \""),
        protocols: &[0],
        deployments: &Deployment::ALL,
        program: || node("ioredis.js"),
    },
    Client {
        name: "node-redis",
        language: "JavaScript",
        pin: ("node/package.json", "\"redis\": \""),
        protocols: &[2, 3],
        deployments: &Deployment::ALL,
        program: || node("node-redis.js"),
    },
    Client {
        name: "go-redis",
        language: "Go",
        pin: ("go/go.mod", "redis/go-redis/v9 v"),
        protocols: &[2, 3],
        deployments: &Deployment::ALL,
        program: || Command::new(installed("go/clients")),
    },
    Client {
        name: "Jedis",
        language: "Java",
        pin: ("java/pom.xml", "jedis</artifactId><version>"),
        protocols: &[0],
        deployments: &Deployment::ALL,
        program: || java("Program"),
    },
    Client {
        name: "Lettuce",
        language: "Java",
        pin: ("java/pom.xml", "lettuce-core</artifactId><version>"),
        protocols: &[0],
        deployments: &Deployment::ALL,
        program: || java("Program"),
    },
    Client {
        name: "redis-rs",
        language: "Rust",
        pin: ("rust/Cargo.toml", "redis = { version = \"="),
        protocols: &[0],
        deployments: &Deployment::ALL,
        program: rust,
    },
    Client {
        name: "fred",
        language: "Rust",
        pin: ("rust/Cargo.toml", "fred = { version = \"="),
        protocols: &[0],
        deployments: &Deployment::ALL,
        program: rust,
    },
    Client {
        name: "hiredis",
        language: "C",
        pin: ("", "Debian's"),
        protocols: &[0],
        deployments: SINGLE_NODE,
        program: || Command::new(installed("c/hiredis")),
    },
];

/// Frameworks on top of client libraries; the checks of these programs are named after the frameworks.
pub const FRAMEWORKS: [Client; 2] = [
    Client {
        name: "on ioredis",
        language: "JavaScript",
        pin: ("node/package.json", "\"ioredis\": \""),
        protocols: &[0],
        deployments: &Deployment::ALL,
        program: || node("frameworks.js"),
    },
    Client {
        name: "on redis-py",
        language: "Python",
        pin: ("python/requirements.txt", "\nredis=="),
        protocols: &[0],
        deployments: SINGLE_NODE,
        program: || python("frameworks.py"),
    },
];

impl Client {
    /// Its pinned version.
    pub fn version(&self) -> String {
        pinned(self.pin)
    }

    /// The command that runs a job of its program, with this prefix for its keys; `None` if it is not installed.
    pub fn command(
        &self,
        deployment: Deployment,
        port: u16,
        protocol: u8,
        job: &str,
        prefix: &str,
    ) -> Option<Command> {
        let mode = if deployment == Deployment::Cluster { "cluster" } else { "plain" };
        self.command_in_mode(mode, &port.to_string(), protocol, job, prefix)
    }

    /// The command that lets it ask the Sentinels on these ports for its master.
    pub fn command_through_sentinel(
        &self,
        ports: &[u16],
        job: &str,
        prefix: &str,
    ) -> Option<Command> {
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        let protocol = *self.protocols.last()?;
        self.command_in_mode("sentinel", &ports.join(","), protocol, job, prefix)
    }

    fn command_in_mode(
        &self,
        mode: &str,
        ports: &str,
        protocol: u8,
        job: &str,
        prefix: &str,
    ) -> Option<Command> {
        let mut command = (self.program)();
        if !is_installed(Path::new(command.get_program())) {
            return None;
        }
        command.args([self.name, mode, ports, &protocol.to_string(), job, prefix]);
        Some(command)
    }
}

/// The version after this text in a file.
pub fn pinned((file, before): (&str, &str)) -> String {
    if file.is_empty() {
        return before.to_owned();
    }
    let text = std::fs::read_to_string(source(file)).unwrap_or_else(|e| panic!("{file}: {e}"));
    let (_, after) = text.split_once(before).unwrap_or_else(|| panic!("{file}: no {before}"));
    after.chars().take_while(|&c| c.is_ascii_alphanumeric() || c == '.').collect()
}

/// Whether a program can be started: a path, or a name on PATH.
pub(super) fn is_installed(program: &Path) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let named = || std::env::split_paths(&path).any(|folder| folder.join(program).is_file());
    program.is_file() || (program.components().count() == 1 && named())
}

/// Java with the pinned packages, for a program in `clients/java`.
pub fn java(program: &str) -> Command {
    let folder = installed("java");
    let class = folder.join("classes").join(program).with_extension("class");
    // This file is missing, too, so that the client counts as not installed.
    if !class.is_file() {
        return Command::new(class);
    }
    let mut command = Command::new("java");
    // It runs for seconds, so a fast compiler matters more than fast code.
    command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]);
    command.arg(format!("{0}/classes:{0}/jars/*", folder.display())).arg(program);
    command
}

fn rust() -> Command {
    Command::new(installed("rust/debug/compat-clients"))
}
