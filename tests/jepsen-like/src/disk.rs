//! A separate disk for a node, whose power can be cut: an ext4 file system in an image file.
//!
//! The writes of a killed process stay in the kernel's memory and still reach the disk. After a
//! power cut they do not. This module simulates the cut with `EXT4_IOC_SHUTDOWN`, which file system
//! developers use for tests: ext4 stops all writes at once, without flushing its journal. The image
//! is then copied, and the copy is mounted as after a real cut: ext4 replays its journal, and data
//! that was never synced is missing. [`Disk::proves_itself`] verifies this behaviour on the current
//! machine.
//!
//! It requires root, loop devices, and the commands `mkfs.ext4`, `mount`, `umount`, `cp`,
//! `fsfreeze` and `perl`.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::unistd::geteuid;

/// A killed process closes its files a moment later.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// A mounted file system in an image file. Dropping it unmounts the file system and keeps the
/// image.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    mount: PathBuf,
    is_mounted: bool,
}

impl Disk {
    /// Why this machine cannot have such a disk; `None` if it can.
    pub fn is_impossible() -> Option<String> {
        if !geteuid().is_root() {
            return Some("only root can mount a disk".into());
        }
        if !Path::new("/dev/loop-control").exists() {
            return Some("this machine has no loop devices".into());
        }
        let missing = ["mkfs.ext4", "mount", "umount", "cp", "fsfreeze", "perl"]
            .into_iter()
            .find(|name| {
                let output = Command::new("sh")
                    .args(["-c", "command -v \"$0\"", name])
                    .output();
                !output.is_ok_and(|output| output.status.success())
            });
        missing.map(|name| format!("the command {name} is missing"))
    }

    /// Creates a sparse image of this size and mounts it on `mount`, which is created.
    ///
    /// # Errors
    /// If the system refuses. Then nothing is mounted.
    pub fn make(image: &Path, mount: &Path, mib: u32) -> anyhow::Result<Self> {
        File::create(image)
            .and_then(|file| file.set_len(u64::from(mib) * 1024 * 1024))
            .with_context(|| format!("cannot make {}", image.display()))?;
        fs::create_dir_all(mount)?;
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(image))?;
        let mut disk = Self {
            image: image.to_owned(),
            mount: mount.to_owned(),
            is_mounted: false,
        };
        disk.mount()?;
        Ok(disk)
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// Cuts the power of all these disks at nearly the same moment. All later writes fail.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn cut(disks: &[&Self]) -> anyhow::Result<()> {
        let mounts = disks.iter().map(|disk| &disk.mount);
        run(Command::new("perl").arg("-e").arg(SHUTDOWN).args(mounts))
    }

    /// Restores the power after [`Disk::cut`], once all files are closed: replaces the image with a
    /// copy of its current content, and mounts it.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn power_up(&mut self) -> anyhow::Result<()> {
        let copy = self.image.with_extension("copy");
        run(Command::new("cp")
            .arg("--sparse=always")
            .arg(&self.image)
            .arg(&copy))?;
        self.unmount()?;
        fs::rename(&copy, &self.image)?;
        self.mount()
    }

    /// Verifies that a cut removes all data that was not synced, and nothing else. Tests that use
    /// the disk are only valid if this holds. Leaves the disk as after a cut.
    ///
    /// # Errors
    /// If the verification fails, or the system refuses.
    pub fn proves_itself(&mut self) -> anyhow::Result<()> {
        let (synced, unsynced) = (self.mount.join("synced"), self.mount.join("unsynced"));
        fs::write(&synced, [7; 5000])?;
        File::open(&synced)?.sync_all()?;
        File::open(&self.mount)?.sync_all()?;
        fs::write(&unsynced, [7; 5000])?;
        // Also overwrites a synced file in place. This changes no metadata, so ext4's journal does
        // not contain it.
        let kept = File::options().write(true).open(&synced)?;
        std::os::unix::fs::FileExt::write_all_at(&kept, &[8; 100], 0)?;
        drop(kept);
        Self::cut(&[self])?;
        self.power_up()?;
        let found = fs::read(&synced).unwrap_or_default();
        if found != [7; 5000] {
            bail!("the power cut changed a file that was synced");
        }
        if fs::read(&unsynced).is_ok_and(|found| !found.is_empty()) {
            bail!("a file that was never synced survived the power cut");
        }
        fs::remove_file(&synced)?;
        Ok(())
    }

    /// Lets all writes wait.
    pub(crate) fn freeze(&self) -> anyhow::Result<DiskFault> {
        let mount = self.mount.clone();
        let fsfreeze = move |flag| run(Command::new("fsfreeze").arg(flag).arg(&mount));
        fsfreeze("-f")?;
        Ok(DiskFault(Some(Box::new(move || fsfreeze("-u")))))
    }

    /// Fills the disk, and then whatever becomes free.
    pub(crate) fn fill(&self) -> anyhow::Result<DiskFault> {
        let path = self.mount.join("filler");
        let mut file = File::create(&path)?;
        let (stop, stopped) = mpsc::sync_channel::<()>(0);
        let filler = std::thread::spawn(move || {
            let mut zeros = vec![0; 1024 * 1024];
            // For each failed attempt, the file system commits its journal to find free space.
            // Frequent attempts would slow down all disks.
            while stopped.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout) {
                while file.write(&zeros).is_ok() {}
                zeros.truncate(4096);
            }
        });
        Ok(DiskFault(Some(Box::new(move || {
            drop(stop);
            anyhow::ensure!(filler.join().is_ok(), "the filler panicked");
            Ok(fs::remove_file(path)?)
        }))))
    }

    fn mount(&mut self) -> anyhow::Result<()> {
        let mut mount = Command::new("mount");
        run(mount
            .args(["-t", "ext4", "-o", "loop"])
            .arg(&self.image)
            .arg(&self.mount))?;
        self.is_mounted = true;
        Ok(())
    }

    fn unmount(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + UNMOUNT_TIMEOUT;
        while let Err(error) = run(Command::new("umount").arg(&self.mount)) {
            if Instant::now() > deadline {
                return Err(error);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        self.is_mounted = false;
        Ok(())
    }
}

/// A fault of a disk. It ends when this is dropped.
pub(crate) struct DiskFault(Option<Box<dyn FnOnce() -> anyhow::Result<()> + Send>>);

impl Drop for DiskFault {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.0.take().map(|end| end()) {
            eprintln!("cannot end the fault of a disk: {error:#}");
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.is_mounted
            && let Err(error) = self.unmount()
        {
            eprintln!(
                "{} stays mounted until all its files are closed: {error:#}",
                self.mount.display()
            );
            let _ = run(Command::new("umount").arg("--lazy").arg(&self.mount));
        }
    }
}

/// Calls `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH` on each folder. All folders are
/// opened first, so that the cuts follow one another immediately.
const SHUTDOWN: &str = r#"my @disks = map { open(my $disk, "<", $_) or die "$_: $!\n"; $disk } @ARGV;
my $flags = pack("L", 2);
for my $disk (@disks) { defined ioctl($disk, 0x8004587D, $flags) or die "EXT4_IOC_SHUTDOWN: $!\n"; }"#;

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command
        .output()
        .with_context(|| format!("cannot start {}", command.get_program().display()))?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        bail!("{} failed: {}", command.get_program().display(), text.trim());
    }
    Ok(())
}
