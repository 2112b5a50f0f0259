//! Wrong wall clocks, simulated by libfaketime. The library is loaded into the node and reads the
//! time to show from a file, each time again. The monotonic clock stays correct.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};
use tokio::process::Command;

/// How often a strobing clock changes.
const STROBE_EVERY: Duration = Duration::from_millis(200);
/// The time that a stopped clock shows.
const STANDS_AT: &str = "2026-06-01 12:00:00";
/// A Perl program that prints the wall clock, and how much the wall clock and the monotonic clock
/// advanced during 0.4 s. It is a single process, because libfaketime counts a rate from the start
/// of a process. It uses the C library, so that it also sees the wrong time.
const LOOK: [&str; 3] = [
    "-MTime::HiRes=time,clock_gettime,CLOCK_MONOTONIC",
    "-e",
    "$m = clock_gettime(CLOCK_MONOTONIC); $t = time; select(undef, undef, undef, 0.4); \
     printf '%f %f %f', time, time - $t, clock_gettime(CLOCK_MONOTONIC) - $m",
];

/// How long a node needs to notice that its clock is correct again, and to store that. If all nodes
/// stop sooner, one more clock counts as wrong.
pub const UNTIL_NOTED: Duration = Duration::from_secs(crate::speed::SLOWDOWN);

/// The path of libfaketime on Debian and its derivatives; `None` if it is not installed.
pub fn libfaketime() -> Option<PathBuf> {
    let folders = std::fs::read_dir("/usr/lib")
        .ok()?
        .flatten()
        .map(|entry| entry.path());
    folders
        .chain([PathBuf::from("/usr/lib")])
        .map(|folder| folder.join("faketime/libfaketimeMT.so.1"))
        .find(|path| path.is_file())
}

/// A fault of a wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClockFault {
    /// The clock is ahead, or behind.
    Jump {
        /// By this many seconds.
        seconds: i64,
    },
    /// The clock alternates between one second ahead and one second behind.
    Strobe,
    /// The clock runs 10 % too fast.
    Fast,
    /// The clock stands still.
    Stopped,
}

/// The wall clock of one node.
#[derive(Clone, Debug)]
pub struct FakeClock {
    library: PathBuf,
    file: PathBuf,
}

impl FakeClock {
    /// Creates a clock that shows the correct time.
    ///
    /// # Errors
    /// If libfaketime is not installed, or the file cannot be written.
    pub fn make(file: PathBuf) -> anyhow::Result<Self> {
        let library =
            libfaketime().context("libfaketime is not installed (Debian: apt-get install faketime)")?;
        let clock = Self { library, file };
        clock.say("+0")?;
        Ok(clock)
    }

    /// The environment variables of a process with this clock.
    pub fn env(&self) -> Vec<(String, String)> {
        [
            ("LD_PRELOAD", self.library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.display().to_string()),
            ("FAKETIME_NO_CACHE", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ]
        .map(|(key, value)| (key.to_owned(), value))
        .into()
    }

    /// Makes the clock wrong.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_fault(&self, clock_fault: ClockFault) -> anyhow::Result<()> {
        match clock_fault {
            ClockFault::Jump { seconds } => self.say(&format!("{seconds:+}")),
            ClockFault::Strobe => self.say("+1"),
            ClockFault::Fast => self.say("+0 x1.1"),
            ClockFault::Stopped => self.say(STANDS_AT),
        }
    }

    /// Makes the clock correct again.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn clear_fault(&self) -> anyhow::Result<()> {
        self.say("+0")
    }

    /// Continues a fault that needs regular changes. Never returns unless a change fails.
    pub async fn keep_fault_active(&self, clock_fault: ClockFault) -> anyhow::Result<()> {
        if clock_fault != ClockFault::Strobe {
            return std::future::pending().await;
        }
        for text in ["-1", "+1"].iter().cycle() {
            tokio::time::sleep(STROBE_EVERY).await;
            self.say(text)?;
        }
        Ok(())
    }

    /// Verifies that a process has this clock and that the fault has its effect. Returns a
    /// description of the effect.
    ///
    /// The process itself cannot be asked for the time. So this checks that the process has loaded
    /// the library, and reads the time with another program that uses the same library and file.
    ///
    /// # Errors
    /// If the fault has no effect.
    pub async fn prove(&self, process: u32, clock_fault: ClockFault) -> anyhow::Result<String> {
        // A new process loads the library a moment later, and a busy machine distorts a reading.
        let deadline = tokio::time::Instant::now() + crate::speed::patience(Duration::from_secs(10));
        loop {
            match self.read_effect(process, clock_fault).await {
                Err(error) if !error.is::<std::io::Error>() && tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(STROBE_EVERY).await;
                }
                result => return result,
            }
        }
    }

    async fn read_effect(&self, process: u32, clock_fault: ClockFault) -> anyhow::Result<String> {
        let maps = std::fs::read_to_string(format!("/proc/{process}/maps"))?;
        ensure!(
            maps.contains("libfaketimeMT"),
            "process {process} has not loaded libfaketime"
        );
        let Look { off, rate } = self.look().await?;
        let near = |expected: f64| (off - expected).abs() < 1.5;
        let (holds, text) = match clock_fault {
            ClockFault::Jump { seconds } => (near(seconds as f64), format!("{off:+.1} s off")),
            ClockFault::Strobe => (off.abs() > 0.5, format!("{off:+.1} s off")),
            ClockFault::Fast => (rate > 1.05, format!("{rate:.2} times as fast")),
            ClockFault::Stopped => (rate.abs() < 0.01, format!("stopped, {off:+.0} s off")),
        };
        ensure!(holds, "{clock_fault:?} is set, but the clock is {text}");
        Ok(format!("clock of process {process}: {text}"))
    }

    async fn look(&self) -> anyhow::Result<Look> {
        let mut command = Command::new("perl");
        command.args(LOOK).envs(self.env());
        let output = command.kill_on_drop(true).output().await.context("perl")?;
        let real = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64();
        let said = String::from_utf8(output.stdout)?;
        let numbers: Vec<f64> = said
            .split_whitespace()
            .map(str::parse)
            .collect::<Result<_, _>>()?;
        let [shown, counted, monotonic] = numbers[..] else {
            bail!("unexpected output of perl: {said:?}");
        };
        Ok(Look {
            off: shown - real,
            rate: counted / monotonic,
        })
    }

    /// Replaces the file atomically, so that no reader sees half of it.
    fn say(&self, text: &str) -> anyhow::Result<()> {
        let next = self.file.with_extension("next");
        std::fs::write(&next, text)?;
        std::fs::rename(&next, &self.file).with_context(|| show(&self.file))
    }
}

fn show(path: &Path) -> String {
    format!("cannot write {}", path.display())
}

/// The time that a program with this clock sees.
struct Look {
    /// The difference from the real time, in seconds.
    off: f64,
    /// The speed relative to the monotonic clock.
    rate: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_clock_fault_has_its_effect_until_it_ends() {
        if libfaketime().is_none() {
            brama_harness::skip("libfaketime is not installed (Debian: apt-get install faketime)");
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let clock = FakeClock::make(folder.path().join("clock")).unwrap();
        let mut sleeper = Command::new("sleep");
        let sleeper = sleeper.arg("60").envs(clock.env()).kill_on_drop(true);
        let sleeper = sleeper.spawn().unwrap();
        let process = sleeper.id().unwrap();
        // Waits until the process has loaded its libraries.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let jump = ClockFault::Jump { seconds: -3600 };
        for clock_fault in [jump, ClockFault::Strobe, ClockFault::Fast, ClockFault::Stopped] {
            clock.set_fault(clock_fault).unwrap();
            println!("{}", clock.prove(process, clock_fault).await.unwrap());
            clock.clear_fault().unwrap();
            assert!(
                clock.prove(process, clock_fault).await.is_err(),
                "{clock_fault:?}"
            );
        }
        assert!(clock.prove(std::process::id(), jump).await.is_err(), "not loaded");
    }
}
