//! Mounts a lossy disk.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use fuser::{BackgroundSession, Config, MountOption};
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use nix::unistd::geteuid;

use super::disk::LossyDisk;
use super::fuse::Fuse;

/// The source name of all mounts, which identifies the mounts of dead processes.
const SOURCE: &str = "brama-lossy";
/// The number of threads that serve requests. Delayed requests do not occupy them.
const THREADS: usize = 3;
/// A killed process closes its files a moment later.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A mounted lossy disk. Dropping it unmounts the disk and deletes its content.
#[derive(Debug)]
pub struct LossyMount {
    disk: LossyDisk,
    at: PathBuf,
    session: Option<BackgroundSession>,
}

impl LossyMount {
    /// Why this machine cannot have such a disk; `None` if it can.
    pub fn is_impossible() -> Option<String> {
        if !geteuid().is_root() {
            return Some("only root can mount a file system".into());
        }
        let device = File::options().read(true).write(true).open("/dev/fuse");
        device.err().map(|error| format!("cannot use /dev/fuse: {error}"))
    }

    /// Mounts an empty disk of this size on `at`, which is created. Also unmounts the disks of dead
    /// processes.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn new(at: &Path, mib: u64) -> anyhow::Result<Self> {
        static CLEAN: Once = Once::new();
        CLEAN.call_once(Self::clean_up);
        fs::create_dir_all(at)?;
        let disk = LossyDisk::new(mib * 1024 * 1024);
        let mut config = Config::default();
        config.mount_options = vec![
            MountOption::FSName(SOURCE.into()),
            MountOption::Subtype("lossy".into()),
        ];
        config.n_threads = Some(THREADS);
        let session = fuser::spawn_mount(Fuse { disk: disk.clone() }, at, &config)
            .with_context(|| format!("cannot mount a lossy disk on {}", at.display()))?;
        Ok(Self {
            disk,
            at: at.to_owned(),
            session: Some(session),
        })
    }

    /// The controls of the disk.
    pub fn disk(&self) -> &LossyDisk {
        &self.disk
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        &self.at
    }

    /// Verifies that a power cut removes all unsynced data, and nothing else, as seen by a program
    /// on this machine. Tests that use the disk are only valid if this holds.
    ///
    /// # Errors
    /// If the verification fails.
    pub fn proves_itself(&self) -> anyhow::Result<()> {
        let (synced, unsynced) = (self.at.join("synced"), self.at.join("unsynced"));
        fs::write(&synced, [7; 5000])?;
        File::open(&synced)?.sync_all()?;
        File::open(&self.at)?.sync_all()?;
        fs::write(&unsynced, [7; 5000])?;
        let kept = File::options().write(true).open(&synced)?;
        kept.write_all_at(&[8; 100], 0)?;
        drop(kept);
        if fs::read(&synced)?[..100] != [8; 100] || fs::read(&unsynced)? != [7; 5000] {
            bail!("written data cannot be read");
        }
        let lost = self.disk.cut();
        if fs::read(&synced).is_ok() {
            bail!("the disk can be read without power");
        }
        self.disk.power_up();
        if !lost.anything() || fs::read(&synced)? != [7; 5000] {
            bail!("the power cut changed a file that was synced, or removed nothing: {lost:?}");
        }
        if unsynced.exists() {
            bail!("a file that was never synced survived the power cut");
        }
        fs::remove_file(&synced)?;
        Ok(())
    }

    /// Unmounts the disks of processes that were killed.
    pub fn clean_up() {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        for line in mounts.lines() {
            let mut fields = line.split(' ');
            let (Some(SOURCE), Some(at)) = (fields.next(), fields.next()) else {
                continue;
            };
            let at = at.replace("\\040", " ");
            let is_dead =
                fs::metadata(&at).is_err_and(|error| error.raw_os_error() == Some(Errno::ENOTCONN as i32));
            if !is_dead {
                continue;
            }
            match umount2(Path::new(&at), MntFlags::MNT_DETACH) {
                Ok(()) => eprintln!("unmounted {at}, left by a dead run"),
                Err(error) => eprintln!("cannot unmount {at}, left by a dead run: {error}"),
            }
        }
    }

    /// # Errors
    /// If the disk is still in use after a while.
    fn unmount(&self) -> Result<(), Errno> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match umount2(&self.at, MntFlags::empty()) {
                // The disk is not mounted any more.
                Ok(()) | Err(Errno::EINVAL) => return Ok(()),
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(20)),
            }
        }
    }
}

impl Drop for LossyMount {
    fn drop(&mut self) {
        // A killed process that waits for an answer cannot end before it receives one.
        self.disk.heal();
        self.disk.release();
        let Some(session) = self.session.take() else {
            return;
        };
        match self.unmount() {
            Ok(()) => {
                let _ = session.join();
            }
            Err(error) => {
                eprintln!(
                    "{} stays mounted until all its files are closed: {error}",
                    self.at.display()
                );
                let _ = umount2(&self.at, MntFlags::MNT_DETACH);
            }
        }
    }
}
