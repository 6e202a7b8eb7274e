//! Runs a pod's container: the image's program, in the image's file system, as the pod's user and with its mounts.

use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::kubelet::NEXT_IMAGE;
use crate::path_in;

/// Mounts pairs of its arguments up to `--`, and then runs the rest.
const MOUNT_AND_RUN: &str =
    r#"set -e; while [ "$1" != -- ]; do mount --bind "$1" "$2"; shift 2; done; shift; exec "$@""#;

/// The command without arguments. `volumes` is the folder for the pod's files, and `claim` that of its claim.
pub(crate) fn command(pod: &Pod, volumes: &Path, claim: Option<&Path>) -> Command {
    let spec = pod.spec.as_ref().expect("a pod has a spec");
    let old = std::env::var_os("KUBE_TEST_OLD_IMAGE")
        .filter(|_| claim.is_some() && spec.containers[0].image.as_deref() != Some(NEXT_IMAGE));
    let root = old.map_or_else(|| path_in("KUBE_TEST_IMAGE"), PathBuf::from);
    let user = spec.security_context.as_ref().and_then(|context| context.run_as_user);
    let user = u32::try_from(user.expect("the operator names one")).expect("it is a user");
    let own = |path: PathBuf| {
        chown(&path, Some(user), Some(user)).expect("root can give it away");
        path
    };
    fs::write(termination_log(volumes, &pod.name_any()), "").expect("the folder is ours");
    let mut mounts = vec![(own(termination_log(volumes, &pod.name_any())), "/dev/termination-log")];
    mounts.extend(
        ["/proc", "/dev/null", "/dev/urandom", "/etc/hosts"].map(|path| (path.into(), path)),
    );
    for mount in spec.containers[0].volume_mounts.iter().flatten() {
        let volume =
            spec.volumes.iter().flatten().find(|one| one.name == mount.name).expect("it exists");
        let folder = match (&volume.secret, &volume.host_path) {
            (Some(secret), _) => {
                secret_dir(volumes, pod, secret.secret_name.as_deref().unwrap_or_default())
            }
            (_, Some(host)) => host.path.clone().into(),
            _ => claim.map_or_else(
                || volumes.join(format!("{}-{}", pod.name_any(), mount.name)),
                Path::to_owned,
            ),
        };
        fs::create_dir_all(&folder).expect("the folder is ours");
        mounts.push((own(folder), &mount.mount_path));
    }
    let mut command = Command::new("unshare");
    command.env_clear().envs(std::env::vars_os().filter(|(name, _)| name == "PATH"));
    command.args(["--mount", "sh", "-c", MOUNT_AND_RUN, "sh"]);
    for (outside, inside) in mounts {
        command.arg(&outside).arg(mount_point(&root, inside, outside.is_dir()));
    }
    // The test has no DNS server.
    fs::write(root.join("etc/nsswitch.conf"), "hosts: files\n").expect("the folder is ours");
    command.args([
        "--",
        "unshare",
        &format!("--setuid={user}"),
        &format!("--setgid={user}"),
        "--root",
    ]);
    command.arg(root).args(["--wd=/data", "/ringfort"]);
    command
}

fn mount_point(root: &Path, inside: &str, is_dir: bool) -> PathBuf {
    let point = root.join(inside.trim_start_matches('/'));
    fs::create_dir_all(if is_dir { &point } else { point.parent().expect("it is in the root") })
        .expect("the folder is ours");
    if !point.exists() {
        fs::write(&point, "").expect("the folder is ours");
    }
    point
}

/// Where a pod's copy of a Secret is.
pub(crate) fn secret_dir(volumes: &Path, pod: &Pod, secret: &str) -> PathBuf {
    volumes.join(format!("{}-{secret}", pod.name_any()))
}

/// The file that a pod has as `/dev/termination-log`.
pub(crate) fn termination_log(volumes: &Path, pod: &str) -> PathBuf {
    volumes.join(format!("{pod}.termination"))
}
