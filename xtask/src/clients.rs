//! Installs the client libraries for the black-box tests, in pinned versions, in
//! `target/compat-clients`.
//!
//! Clients whose files have not changed are not installed again. Python and Node.js are required.
//! If the tools of another language are missing and cannot be installed, its clients are reported
//! and skipped. A client program that does not build is an error.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::shell::{TaskResult, cargo, command, output, read, root, run, target};
use crate::sidekiq;
use crate::tools::{self, Tool};

pub(crate) const NODE: Tool = Tool::new("node", "nodejs");
pub(crate) const NPM: Tool = Tool::new("npm", "npm");
const CC: Tool = Tool::new("cc", "gcc");
const JAVAC: Tool = Tool::new("javac", "default-jdk-headless");
const MAVEN: Tool = Tool::new("mvn", "maven");
/// Turns off the JVM's optimising compiler, which costs more than it saves in a few seconds.
const SHORT_LIVED_JVM: &str = "-XX:TieredStopAtLevel=1";
/// Required by go-redis; Debian's own version is older.
const GO: (u32, &str) = (26, "Go 1.26 or newer");

/// The clients of one language: their names for reports, the tools that they need, and how to
/// install them.
struct Language {
    clients: &'static str,
    tools: fn() -> TaskResult,
    files: &'static [&'static str],
    install: fn(&Path) -> TaskResult,
    needed: bool,
}

const LANGUAGES: [Language; 9] = [
    Language {
        clients: "redis-py, Celery, RQ, django-redis, redisvl, Redis OM",
        tools: tools::ensure_python,
        files: &["python/requirements.txt"],
        install: |folder| python(folder, "python/requirements.txt"),
        needed: true,
    },
    Language {
        clients: "arq, Django Channels",
        tools: tools::ensure_python,
        files: &["python-redis5/requirements.txt"],
        install: |folder| python(folder, "python-redis5/requirements.txt"),
        needed: true,
    },
    Language {
        clients: "LangGraph",
        tools: tools::ensure_python,
        files: &["python-langgraph/requirements.txt"],
        install: |folder| python(folder, "python-langgraph/requirements.txt"),
        needed: true,
    },
    Language {
        clients: "ioredis, node-redis, BullMQ, Bull, Socket.IO",
        tools: || tools::ensure(&[NODE, NPM]),
        files: &["node/package.json", "node/package-lock.json"],
        install: node,
        needed: true,
    },
    Language {
        clients: "go-redis",
        tools: || match go_version() {
            Some(minor) if minor >= GO.0 => Ok(()),
            _ => Err(format!("{} is not installed", GO.1)),
        },
        files: &["go/go.mod", "go/go.sum", "go/main.go", "go/connect.go", "go/newer.go"],
        install: go,
        needed: false,
    },
    Language {
        clients: "Jedis, Lettuce, Redisson, Spring Session",
        tools: || tools::ensure(&[JAVAC, MAVEN]),
        files: &[
            "java/pom.xml",
            "java/src/Program.java",
            "java/src/JedisChecks.java",
            "java/src/LettuceChecks.java",
            "java/src/Newer.java",
            "java/src/JedisNewer.java",
            "java/src/LettuceNewer.java",
            "java/src/RedissonLock.java",
            "java/src/Events.java",
        ],
        install: java,
        needed: false,
    },
    Language {
        clients: "hiredis",
        tools: || {
            tools::ensure(&[CC])?;
            let header = Path::new("/usr/include/hiredis/hiredis.h");
            if header.is_file() { Ok(()) } else { tools::install(&["libhiredis-dev"]) }
        },
        files: &["c/hiredis.c"],
        install: c,
        needed: false,
    },
    Language {
        clients: "Sidekiq",
        tools: || sidekiq::mirror().map(drop),
        files: &["ruby/packages.txt", "ruby/ruby.sh"],
        install: sidekiq::install,
        needed: false,
    },
    // Cargo detects changes itself.
    Language {
        clients: "redis-rs, fred",
        tools: || Ok(()),
        files: &[],
        install: rust,
        needed: true,
    },
];

/// Installs all clients, mostly in parallel since they wait for downloads; returns those that will
/// not run, and why.
pub(crate) fn install() -> TaskResult<Vec<String>> {
    let mut missing = Vec::new();
    let mut wanted = Vec::new();
    // Sequential, since they may call apt.
    for language in &LANGUAGES {
        match (language.tools)() {
            Ok(()) => wanted.push(language),
            Err(why) if language.needed => return Err(why),
            Err(why) => missing.push(format!("{}: {why}", language.clients)),
        }
    }
    let done: Vec<TaskResult> = std::thread::scope(|scope| {
        let started: Vec<_> =
            wanted.iter().map(|language| scope.spawn(|| language.install())).collect();
        started.into_iter().map(|thread| thread.join().expect("no panic")).collect()
    });
    done.into_iter().collect::<TaskResult<Vec<()>>>()?;
    Ok(missing)
}

/// Installs only the languages of these clients.
pub(crate) fn install_named(names: &[&str]) -> TaskResult {
    let is_named = |language: &&Language| names.iter().any(|name| language.clients.contains(name));
    LANGUAGES.iter().filter(is_named).try_for_each(|language| {
        (language.tools)()?;
        language.install()
    })
}

impl Language {
    fn install(&self) -> TaskResult {
        let mut made_from = String::new();
        for file in self.files {
            made_from.push_str(&read(&source(file))?);
        }
        let name = self.files.first().and_then(|file| file.split('/').next()).unwrap_or("rust");
        let folder = target().join("compat-clients").join(name);
        install_once(&folder, &made_from, self.install)
    }
}

/// Installs something in a folder, unless it was installed there from the same `made_from`. Without
/// one it is always installed.
pub(crate) fn install_once(
    folder: &Path,
    made_from: &str,
    install: fn(&Path) -> TaskResult,
) -> TaskResult {
    let stamp = folder.join("made-from");
    if !made_from.is_empty() && std::fs::read_to_string(&stamp).is_ok_and(|at| at == made_from) {
        return Ok(());
    }
    std::fs::create_dir_all(folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    install(folder)?;
    std::fs::write(&stamp, made_from).map_err(|e| format!("{}: {e}", stamp.display()))
}

/// A file in `compat-tests/clients`.
pub(crate) fn source(file: &str) -> PathBuf {
    root().join("compat-tests/clients").join(file)
}

fn python(folder: &Path, requirements: &str) -> TaskResult {
    run(pip(folder)?.args(["install", "--quiet", "-r"]).arg(source(requirements)))
}

/// pip, in a virtual environment in this folder.
pub(crate) fn pip(folder: &Path) -> TaskResult<Command> {
    let python = folder.join("bin/python");
    if !python.exists() {
        run(command("python3").args(["-m", "venv"]).arg(folder))?;
    }
    let mut pip = command(&python);
    pip.args(["-m", "pip", "--disable-pip-version-check"]);
    Ok(pip)
}

fn node(folder: &Path) -> TaskResult {
    install_packages(&source("node"), folder)
}

/// Installs the npm packages that the files in one folder name, in another folder.
pub(crate) fn install_packages(named_in: &Path, folder: &Path) -> TaskResult {
    for file in ["package.json", "package-lock.json"] {
        let from = named_in.join(file);
        std::fs::copy(&from, folder.join(file)).map_err(|e| format!("{}: {e}", from.display()))?;
    }
    let mut npm = command("npm");
    run(npm.args(["ci", "--silent", "--no-audit", "--no-fund"]).current_dir(folder))
}

fn go(folder: &Path) -> TaskResult {
    let mut build = command("go");
    // Saves compiling the C parts of the standard library.
    build.env("CGO_ENABLED", "0");
    run(build.arg("build").arg("-o").arg(folder.join("clients")).arg(".").current_dir(source("go")))
}

fn java(folder: &Path) -> TaskResult {
    let (jars, classes) = (folder.join("jars"), folder.join("classes"));
    // Remove other versions; the folder may be missing.
    let _ = std::fs::remove_dir_all(&jars);
    let mut maven = command("mvn");
    let options = std::env::var("MAVEN_OPTS").unwrap_or_default();
    maven.env("MAVEN_OPTS", format!("{SHORT_LIVED_JVM} {options}"));
    maven.args(["--quiet", "--batch-mode", "--file"]).arg(source("java/pom.xml"));
    maven.arg("dependency:copy-dependencies");
    run(maven.arg(format!("-DoutputDirectory={}", jars.display())))?;
    let mut javac = command("javac");
    javac.arg(format!("-J{SHORT_LIVED_JVM}"));
    javac.args(["-nowarn", "-Xlint:none", "-d"]).arg(&classes);
    javac.arg("-cp").arg(jars.join("*"));
    run(javac.args(
        [
            "Program",
            "JedisChecks",
            "LettuceChecks",
            "Newer",
            "JedisNewer",
            "LettuceNewer",
            "RedissonLock",
            "Events",
        ]
        .map(|name| source("java/src").join(name).with_extension("java")),
    ))
}

fn c(folder: &Path) -> TaskResult {
    let mut cc = command("cc");
    cc.args(["-std=c11", "-D_POSIX_C_SOURCE=200809L", "-Wall", "-O1", "-o"]);
    run(cc.arg(folder.join("hiredis")).arg(source("c/hiredis.c")).arg("-lhiredis"))
}

/// A workspace of its own, so that fred's dependencies are compiled only for this test.
fn rust(folder: &Path) -> TaskResult {
    let mut build = cargo();
    build.args(["build", "--quiet", "--locked", "--manifest-path"]).arg(source("rust/Cargo.toml"));
    run(build.arg("--target-dir").arg(folder))
}

/// Go's minor version.
fn go_version() -> Option<u32> {
    let version = output(command("go").args(["env", "GOVERSION"])).ok()?;
    version.trim().strip_prefix("go1.")?.split('.').next()?.parse().ok()
}
