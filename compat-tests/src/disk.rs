//! A small disk for a node, which can lose power or be full. Mounting it needs root.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::ioctl::{Setter, ioctl};

use crate::wait;

/// EXT4_IOC_SHUTDOWN, the same number as on XFS.
const EXT4_SHUTDOWN: rustix::ioctl::Opcode = 0x8004_587d;
/// Drops what the file system holds in memory, like a power failure.
const WITHOUT_FLUSHING: u32 = 2;

/// All files in a folder and its subfolders.
pub fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).expect("a folder of data") {
        let path = entry.expect("a readable folder").path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found
}

/// Copies a folder. Keeps files sparse, since the log's files are long and mostly zeros.
pub fn copy(from: &Path, to: &Path) {
    let mut copy = Command::new("cp");
    copy.args(["--archive", "--sparse=always"]).arg(from).arg(to);
    assert!(copy.status().expect("there is cp").success(), "{copy:?}");
}

/// A mounted ext4 file system in a file; unmounted on drop.
pub struct Disk {
    image: PathBuf,
    mount_point: PathBuf,
}

/// A disk whose writes hang.
pub struct Frozen<'a>(&'a Disk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        // If that fails, so does whatever uses the disk next.
        let _ = Command::new("fsfreeze").arg("--unfreeze").arg(self.0.path()).status();
    }
}

impl Disk {
    /// Creates a disk of `mib` MiB in `folder`; it uses only as much space as is written to it.
    pub fn create(folder: &Path, name: &str, mib: u64) -> Disk {
        crate::expect_marked_for_root();
        let disk =
            Disk { image: folder.join(format!("{name}.ext4")), mount_point: folder.join(name) };
        let image = File::create(&disk.image).expect("a writable folder");
        image.set_len(mib << 20).expect("a file with holes");
        std::fs::create_dir(&disk.mount_point).expect("a new folder");
        run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&disk.image));
        disk.mount();
        disk
    }

    /// Where it is mounted.
    pub fn path(&self) -> &Path {
        &self.mount_point
    }

    /// Makes all that was written durable.
    pub fn sync(&self) {
        let root = File::open(&self.mount_point).expect("a mounted disk");
        rustix::fs::syncfs(root).expect("a disk with power");
    }

    /// Cuts its power: unsynced data is lost, and all I/O fails from now on.
    #[expect(unsafe_code, reason = "no library has a safe function for this request")]
    pub fn cut_power(&self) {
        let root = File::open(&self.mount_point).expect("a mounted disk");
        // SAFETY: the number is that of a request which reads one u32, and the kernel keeps no
        // reference to it.
        let cut = unsafe { ioctl(&root, Setter::<EXT4_SHUTDOWN, u32>::new(WITHOUT_FLUSHING)) };
        cut.expect("the kernel can shut an ext4 file system down");
    }

    /// Restores its power. Processes that used it must have exited.
    pub fn restore_power(&self) {
        self.unmount();
        self.mount();
    }

    /// Lets every write hang until the result is dropped.
    pub fn freeze(&self) -> Frozen<'_> {
        let frozen = Command::new("fsfreeze").arg("--freeze").arg(self.path()).status();
        assert!(frozen.expect("fsfreeze of util-linux").success(), "the disk cannot be frozen");
        Frozen(self)
    }

    /// Fills the disk, or what has become free since it was filled.
    pub fn fill(&self) {
        let file = File::options().create(true).append(true).open(self.filler());
        let mut file = file.expect("a file on the disk");
        let block = vec![0; 64 << 10];
        // Down to the last byte, and up again if a node frees its reserve meanwhile.
        let mut bytes = block.len();
        while bytes > 0 {
            let fits = file.write_all(&block[..bytes]).is_ok();
            bytes = if fits { block.len().min(bytes * 2) } else { bytes / 2 };
        }
    }

    /// Takes what is free now at once. Unlike [`Disk::fill`], it leaves what others free meanwhile.
    pub fn take_free_space(&self) {
        let file = File::create(self.filler()).expect("a file on the disk");
        let space = rustix::fs::fstatvfs(&file).expect("a mounted disk");
        // If that is a little too much, it keeps what it got.
        let _ = rustix::fs::fallocate(
            &file,
            rustix::fs::FallocateFlags::empty(),
            0,
            space.f_bavail * space.f_frsize,
        );
    }

    /// Frees the space that was taken.
    pub fn free(&self) {
        std::fs::remove_file(self.filler()).expect("the disk was filled");
    }

    fn filler(&self) -> PathBuf {
        self.mount_point.join("filler")
    }

    /// Always on a new loop device. Other tests copy all mounts into namespaces of their own, where a file system
    /// without power lives on, and `mount -o loop` would return to it.
    fn mount(&self) {
        let device = run(Command::new("losetup").args(["--find", "--show"]).arg(&self.image));
        run(Command::new("mount").arg(device.trim()).arg(&self.mount_point));
        // Takes effect when it is unmounted.
        run(Command::new("losetup").args(["--detach", device.trim()]));
    }

    fn unmount(&self) {
        // The kernel closes a killed process' files a moment after its end.
        wait::until_true("a disk to be unmounted", Duration::from_secs(10), || {
            let output = Command::new("umount").arg(&self.mount_point).output();
            output.is_ok_and(|output| output.status.success())
        });
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.mount_point).status();
    }
}

/// Returns what it printed.
fn run(command: &mut Command) -> String {
    let output = command.output().expect("util-linux and e2fsprogs are everywhere");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {text}; a disk of its own needs root");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
