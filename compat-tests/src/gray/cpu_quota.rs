//! Limits the processor time of a process with a cgroup of version 1 or 2, as a container's limit does.

use std::fs;
use std::path::{Path, PathBuf};

const VERSION_1: &str = "/sys/fs/cgroup/cpu";
const VERSION_2: &str = "/sys/fs/cgroup";
/// The kernel's default, and that of Kubernetes.
const PERIOD_US: u32 = 100_000;

/// On drop, the process returns to its cgroup.
pub(super) struct CpuQuota {
    process: u32,
    group: PathBuf,
    origin: PathBuf,
}

impl CpuQuota {
    /// Gives a process this percentage of one core.
    pub(super) fn impose(process: u32, percent: u32) -> CpuQuota {
        let (root, controller, limit) = match Path::new(VERSION_1).join("cpu.cfs_quota_us").exists()
        {
            true => (Path::new(VERSION_1), "cpu", "cpu.cfs_quota_us"),
            false => (Path::new(VERSION_2), "", "cpu.max"),
        };
        let groups = fs::read_to_string(format!("/proc/{process}/cgroup")).expect("it runs");
        let origin = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then(|| root.join(path))
        });
        // A container may have its own cgroup mounted as the root.
        let origin = origin.filter(|origin| origin.exists()).unwrap_or_else(|| root.to_owned());
        let quota =
            CpuQuota { process, group: root.join(format!("ringfort-test-{process}")), origin };
        fs::create_dir(&quota.group)
            .and_then(|()| {
                fs::write(quota.group.join(limit), (PERIOD_US * percent / 100).to_string())
            })
            .and_then(|()| fs::write(quota.group.join("cgroup.procs"), process.to_string()))
            .expect("this fault needs writable cgroups with the controller `cpu`");
        quota
    }
}

impl Drop for CpuQuota {
    fn drop(&mut self) {
        // The process may have ended.
        let _ = fs::write(self.origin.join("cgroup.procs"), self.process.to_string());
        if let Err(error) = fs::remove_dir(&self.group) {
            eprintln!("cannot remove {}: {error}", self.group.display());
        }
    }
}
