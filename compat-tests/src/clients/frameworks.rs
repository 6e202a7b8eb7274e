//! The list of frameworks that people run on Redis. `clients/README.md` describes their programs.

use std::path::Path;
use std::process::Command;

use super::programs::{is_installed, java, pinned};
use super::{installed, node, python, source};

/// A framework on top of a client library.
pub struct Framework {
    /// Its name.
    pub name: &'static str,
    /// The file that pins its version, and the text before the version. Or no file, and the version.
    pin: (&'static str, &'static str),
    /// What it needs on a standalone node, for the documentation.
    pub needs: &'static str,
    /// What it needs in front of a cluster with `single-redis`, for the documentation.
    pub needs_single_redis: &'static str,
    /// Whether a common hash tag takes all its commands to one shard.
    pub can_share_a_slot: bool,
    /// Whether jobs that its workers have taken are lost, or delayed by an hour, if the connection breaks. That is
    /// so with Redis, too.
    pub abandons_jobs: bool,
    /// Whether its workers then exit, also with Redis.
    pub needs_supervisor: bool,
    /// When it may lose messages.
    pub loses_messages: Loss,
    /// Jobs that its sender sends at once for a backlog: more than its worker takes on two cores. 0 without a queue.
    pub backlog: usize,
    /// Whether its programs report the heartbeats of its workers.
    pub has_heartbeat: bool,
    /// Its programs: those that receive, and the one that sends.
    programs: fn(&str) -> Vec<Command>,
}

/// When a framework may lose messages that it has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// It stores them until they have arrived.
    Never,
    /// It stores them for a receiver, which ends with its connection.
    WithConnection,
    /// It only publishes them.
    AtAnyFault,
}

/// The folders of Python's two virtual environments. `python-redis5/requirements.txt` says why there are two.
const PYTHON: &str = "python";
const PYTHON_REDIS_5: &str = "python-redis5";

const DEFAULTS: &str = "its defaults";
const SUPERVISOR: &str = "its defaults, and a supervisor that starts its workers again";
/// What most frameworks have in common.
const TYPICAL: Framework = Framework {
    name: "",
    pin: ("", ""),
    needs: DEFAULTS,
    needs_single_redis: DEFAULTS,
    can_share_a_slot: true,
    abandons_jobs: false,
    needs_supervisor: false,
    loses_messages: Loss::Never,
    backlog: 16,
    has_heartbeat: false,
    programs: |_| Vec::new(),
};

/// All frameworks.
pub const FRAMEWORKS: [Framework; 12] = [
    Framework {
        name: "Celery",
        pin: ("python/requirements.txt", "celery=="),
        abandons_jobs: true,
        programs: |_| {
            let mut worker = python_tool(PYTHON, "celery");
            worker.args(["-A", "celery_jobs", "worker"]);
            vec![worker, python("celery_jobs.py")]
        },
        ..TYPICAL
    },
    Framework {
        name: "RQ",
        pin: ("python/requirements.txt", "rq=="),
        needs: SUPERVISOR,
        abandons_jobs: true,
        needs_supervisor: true,
        backlog: 8,
        programs: |url| {
            let mut worker = python_tool(PYTHON, "rq");
            worker.args(["worker", "--url", url]);
            vec![worker, python("rq_jobs.py")]
        },
        ..TYPICAL
    },
    Framework {
        name: "arq",
        pin: ("python-redis5/requirements.txt", "arq=="),
        needs: SUPERVISOR,
        needs_single_redis: "its defaults",
        can_share_a_slot: false,
        abandons_jobs: true,
        needs_supervisor: true,
        programs: |_| {
            let mut worker = python_tool(PYTHON_REDIS_5, "arq");
            worker.arg("arq_jobs.WorkerSettings");
            let mut sender = python_tool(PYTHON_REDIS_5, "python");
            sender.arg("arq_jobs.py");
            vec![worker, sender]
        },
        ..TYPICAL
    },
    Framework {
        name: "Sidekiq",
        pin: ("ruby/packages.txt", "ruby-sidekiq="),
        abandons_jobs: true,
        has_heartbeat: true,
        programs: |_| {
            let (ruby, jobs) = (installed("ruby/ruby"), source("ruby/sidekiq_jobs.rb"));
            let mut worker = Command::new(&ruby);
            worker.arg(installed("ruby/root/usr/bin/sidekiq")).arg("-r").arg(&jobs);
            let mut sender = Command::new(ruby);
            sender.arg(jobs);
            vec![worker, sender]
        },
        ..TYPICAL
    },
    Framework {
        name: "BullMQ",
        pin: ("node/package.json", "\"bullmq\": \""),
        programs: |_| vec![node("bullmq.js")],
        ..TYPICAL
    },
    Framework {
        name: "Bull",
        pin: ("node/package.json", "\"bull\": \""),
        programs: |_| vec![node("bull.js")],
        ..TYPICAL
    },
    Framework {
        name: "Django Channels",
        pin: ("python-redis5/requirements.txt", "channels=="),
        needs: "its defaults, [with redis-py 5](#django-channels); a restart ends its consumers",
        needs_single_redis: "its defaults, [with redis-py 5](#django-channels)",
        can_share_a_slot: false,
        needs_supervisor: true,
        loses_messages: Loss::WithConnection,
        programs: |_| {
            let program = |role| {
                let mut program = python_tool(PYTHON_REDIS_5, "python");
                program.args(["channels_group.py", role]);
                program
            };
            vec![program("receive"), program("send")]
        },
        ..TYPICAL
    },
    Framework {
        name: "Socket.IO's Redis adapter",
        pin: ("node/package.json", "\"@socket.io/redis-adapter\": \""),
        loses_messages: Loss::AtAnyFault,
        backlog: 0,
        programs: |_| vec![node("socketio.js")],
        ..TYPICAL
    },
    Framework {
        name: "django-redis",
        pin: ("python/requirements.txt", "django-redis=="),
        backlog: 0,
        programs: |_| vec![python("django_cache.py")],
        ..TYPICAL
    },
    Framework {
        name: "Redisson's locks",
        pin: ("java/pom.xml", "redisson</artifactId><version>"),
        backlog: 0,
        programs: |_| vec![java("RedissonLock")],
        ..TYPICAL
    },
    // These have no workers. The test of clients calls them, in `frameworks.js`.
    Framework { name: "Redlock", pin: ("node/package.json", "redlock\": \""), ..TYPICAL },
    Framework {
        name: "rate-limiter-flexible",
        pin: ("node/package.json", "\"rate-limiter-flexible\": \""),
        ..TYPICAL
    },
];

impl Framework {
    /// Its tested version.
    pub fn version(&self) -> String {
        pinned(self.pin)
    }

    /// Whether it has programs of its own.
    pub fn has_programs(&self) -> bool {
        !(self.programs)("").is_empty()
    }

    /// The commands that run its programs against this server. With a tag, their keys share a slot. While the file
    /// `hold` exists, no job ends. `None` if it is not installed.
    pub fn commands(&self, url: &str, tag: Option<&str>, hold: &Path) -> Option<Vec<Command>> {
        let mut commands = (self.programs)(url);
        for command in &mut commands {
            if !is_installed(Path::new(command.get_program())) {
                return None;
            }
            // Python's workers import their jobs from the current folder, in which nothing should be written.
            command.current_dir(source("python")).env("PYTHONDONTWRITEBYTECODE", "1");
            command.env("REDIS_URL", url).env("HOLD_FILE", hold);
            if let Some(tag) = tag {
                command.env("KEY_TAG", tag).env("RQ_KEY_PREFIX", tag);
            }
        }
        Some(commands)
    }
}

/// A program in one of Python's virtual environments.
fn python_tool(environment: &str, name: &str) -> Command {
    Command::new(installed(environment).join("bin").join(name))
}
