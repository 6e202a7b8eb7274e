//! Runs `ringfort` as the container image does: alone in a file system, as a user that owns only `/data`.
//!
//! There is no `/etc`, so there are no certificate authorities, users or time zones. Unlike the image's program, that
//! of the tests is linked dynamically, so its libraries are there too. Needs root.
//!
//! Leaves out: `/proc`, `/dev` and the files for host names, which a container engine adds.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::standalone::program;

/// The writable folder, as the program sees it. It is also the working directory.
pub const DATA: &str = "/data";
/// The user and group of the image.
const USER: u32 = 65_532;

/// The root folder.
pub struct Image(TempDir);

impl Image {
    /// Fills a temporary folder with what the image has.
    pub fn create() -> Image {
        crate::expect_marked_for_root();
        assert!(rustix::process::geteuid().is_root(), "only root can change the root folder");
        let image = Image(tempfile::tempdir().expect("a temporary folder"));
        image.add(&program(), "/ringfort");
        // It lists nothing for a static program.
        let listed = Command::new("ldd").arg(program()).output().expect("ldd runs");
        let listed = String::from_utf8_lossy(&listed.stdout);
        for library in listed.split_whitespace().filter(|word| word.starts_with('/')) {
            image.add(Path::new(library), library);
        }
        fs::create_dir(image.data()).expect("the folder is writable");
        chown(image.data(), Some(USER), Some(USER)).expect("root can give a folder away");
        image
    }

    /// Copies a file to this path in the image, as a mounted volume would provide it.
    pub fn add(&self, file: &Path, path: &str) {
        let copy = self.outside(path);
        fs::create_dir_all(copy.parent().expect("it is in the root")).expect("a new folder");
        fs::copy(file, &copy).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        for path in copy.ancestors().take_while(|path| path.starts_with(self.0.path())) {
            fs::set_permissions(path, Permissions::from_mode(0o755)).expect("our own file");
        }
    }

    /// The command `ringfort`, without arguments and with an empty environment. Paths are those in the image.
    pub fn command(&self) -> Command {
        // A change of the user cancels the signal at the parent's death, and the image has no program to ask for it
        // again. So the user changes first, and keeps the one capability that changing the root folder needs.
        let mut command = Command::new("setpriv");
        command.args([format!("--reuid={USER}"), format!("--regid={USER}")]);
        command.args(["--clear-groups", "--inh-caps=+sys_chroot", "--ambient-caps=+sys_chroot"]);
        command.args(["--pdeathsig=KILL", "unshare", "--root"]).arg(self.0.path());
        command.args(["--wd", DATA, "/ringfort"]);
        // `Process` passes on removed variables, but cannot see `env_clear`.
        for (name, _) in std::env::vars_os() {
            command.env_remove(name);
        }
        command
    }

    /// The writable folder, as the test sees it.
    pub fn data(&self) -> PathBuf {
        self.outside(DATA)
    }

    fn outside(&self, path: &str) -> PathBuf {
        self.0.path().join(path.trim_start_matches('/'))
    }
}
