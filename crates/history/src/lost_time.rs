//! Records the periods whose events were lost when a cluster was restored from a backup.
//!
//! Revisions continue after a restore, so the minutes do not show that something is missing. The
//! event of the restore says it. That event is later than the time that it describes, so the times
//! are also kept in a file of their own. Each line has a start and an end, in microseconds.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use brama_core::ClusterTime;
use brama_core::format::restore::LOST_AFTER_KEY;
use brama_proto::v1;

use crate::store::StoreError;
use crate::time::time_of;
use crate::timeline::Gap;

/// The lost times that this node knows.
#[derive(Debug)]
pub(crate) struct LostTimes {
    path: PathBuf,
    gaps: Mutex<Vec<Gap>>,
}

impl LostTimes {
    /// Reads the file in the folder of a history. Damaged lines are left out.
    pub(crate) fn open(folder: &Path) -> Result<Self, StoreError> {
        let path = folder.join("lost-times");
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(StoreError::io("read", &path))?,
        };
        let text = String::from_utf8_lossy(&bytes);
        let gaps = text.lines().filter_map(|line| {
            let (from, to) = line.split_once(' ')?;
            Some(Gap {
                from: parse_time(from)?,
                to: parse_time(to)?,
            })
        });
        let gaps = Mutex::new(gaps.collect());
        Ok(Self { path, gaps })
    }

    pub(crate) fn all(&self) -> Vec<Gap> {
        self.gaps.lock().clone()
    }

    /// Stores the lost time durably, if the event is that of a restore.
    pub(crate) fn note(&self, event: &v1::Event) -> Result<(), StoreError> {
        let from = event
            .metadata
            .get(LOST_AFTER_KEY)
            .filter(|_| event.name.is_none());
        let Some(from) = from.and_then(|from| parse_time(from)) else {
            return Ok(());
        };
        let gap = Gap {
            from,
            to: time_of(event),
        };
        let mut gaps = self.gaps.lock();
        if gap.from < gap.to && !gaps.contains(&gap) {
            let written = self.write(gaps.iter().chain([&gap]));
            written.map_err(StoreError::io("write", &self.path))?;
            gaps.push(gap);
        }
        Ok(())
    }

    /// Forgets the times that end before `oldest`. The file has them until the next restore.
    pub(crate) fn forget_before(&self, oldest: ClusterTime) {
        self.gaps.lock().retain(|gap| gap.to >= oldest);
    }

    fn write<'a>(&self, gaps: impl Iterator<Item = &'a Gap>) -> io::Result<()> {
        let folder = self.path.parent().unwrap_or(&self.path);
        fs::create_dir_all(folder)?;
        let draft = self.path.with_extension("new");
        let mut file = File::create(&draft)?;
        for gap in gaps {
            writeln!(file, "{} {}", gap.from.as_micros(), gap.to.as_micros())?;
        }
        file.sync_all()?;
        fs::rename(draft, &self.path)?;
        File::open(folder)?.sync_all()
    }
}

fn parse_time(micros: &str) -> Option<ClusterTime> {
    micros.parse().ok().map(ClusterTime::from_micros)
}
