//! Points at which a node aborts, waits or fails on request, for tests. They exist only in builds
//! with the cargo feature `failpoints`. In other builds [`pass`] does nothing.
//!
//! The environment variable `FAILPOINTS` contains the rules, or `@` and the path of a file with
//! them. The file may be created later: it is looked for at each point until it exists, so rules
//! can be set while the node runs.
//!
//! ```text
//! append.before=7->abort              aborts the process at the seventh pass, like kill -9
//! flush.before=1+->sleep(30)          waits 30 ms at each pass
//! flush.before=20->error              the 20th `fdatasync` fails, and no other
//! ```
//! Rules are separated by `;`. Each action is first written to standard error:
//! `FAILPOINT append.before: abort at pass 7`.
//!
//! Why no crate: `fail` (of TiKV) cannot abort without unwinding, and cannot read rules from a
//! file.

pub mod fault_build;

macro_rules! points {
    ($($(#[$doc:meta])* $point:ident = $name:literal,)*) => {
        /// A point in the code that a node passes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Point {
            $($(#[$doc])* $point,)*
        }

        impl Point {
            /// All points.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$point),*];

            /// The name in rules.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$point => $name,)*
                }
            }
        }
    };
}

points! {
    /// Before entries are appended to the log.
    AppendBefore = "append.before",
    /// The entries are in memory, and nothing is written.
    AppendAfter = "append.after",
    /// Before a group is written to the journal.
    WriteBefore = "write.before",
    /// The group is written, but not synced.
    FlushBefore = "flush.before",
    /// The group is on disk, but not acknowledged.
    FlushAfter = "flush.after",
    /// Before a vote is written.
    VoteBefore = "vote.before",
    /// The vote is on disk, but not sent.
    VoteAfter = "vote.after",
    /// Before entries are truncated.
    TruncateBefore = "truncate.before",
    /// The truncation is on disk.
    TruncateAfter = "truncate.after",
    /// Before entries are purged.
    PurgeBefore = "purge.before",
    /// The purge is on disk.
    PurgeAfter = "purge.after",
    /// Before a snapshot is written.
    SnapshotBefore = "snapshot.before",
    /// The snapshot is complete, with a temporary name.
    RenameBefore = "rename.before",
    /// The snapshot has its final name, and older ones still exist.
    RenameAfter = "rename.after",
    /// A snapshot has arrived from the leader.
    InstallBefore = "install.before",
    /// The state was replaced by the snapshot.
    InstallAfter = "install.after",
    /// Before an entry is applied.
    ApplyBefore = "apply.before",
    /// The entry is applied, and callers have no reply yet.
    ApplyAfter = "apply.after",
    /// Before subscribers are notified of events.
    PublishBefore = "publish.before",
    /// Subscribers are notified.
    PublishAfter = "publish.after",
    /// Before a timer is proposed.
    TimerBefore = "timer.before",
    /// The timer is applied.
    TimerAfter = "timer.after",
    /// Before a follower forwards commands to the leader.
    ForwardBefore = "forward.before",
    /// The follower has the leader's answers, and callers have no reply yet.
    ForwardAfter = "forward.after",
    /// The leader has received commands of a follower.
    ForwardedBefore = "forwarded.before",
    /// The commands are applied, and the follower has no answer yet.
    ForwardedAfter = "forwarded.after",
}

/// Passes a point whose caller handles no error.
#[inline]
pub fn pass(point: Point) {
    // `Rule::read` accepts errors only at other points.
    let _ = fallible(point);
}

/// Passes a point.
///
/// # Errors
/// When a rule says so.
#[cfg(not(feature = "failpoints"))]
#[inline]
pub(crate) fn fallible(_: Point) -> std::io::Result<()> {
    Ok(())
}

#[cfg(feature = "failpoints")]
pub(crate) use self::rules::fallible;
#[cfg(feature = "failpoints")]
pub use self::rules::listen_to;

#[cfg(feature = "failpoints")]
mod rules {
    use std::fs;
    use std::io;
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
    use std::time::Duration;

    use super::Point;

    /// The value of `FAILPOINTS`.
    static SOURCE: OnceLock<String> = OnceLock::new();
    static RULES: OnceLock<Vec<Rule>> = OnceLock::new();
    /// A rule made a sync fail.
    static FAILED: AtomicBool = AtomicBool::new(false);

    #[derive(Debug)]
    struct Rule {
        point: Point,
        /// Number of the pass, from 1.
        at: u64,
        /// Whether the rule also applies to all later passes.
        and_later: bool,
        action: Action,
        passes: AtomicU64,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Action {
        Abort,
        Sleep(Duration),
        Error,
    }

    /// Sets the value of `FAILPOINTS`.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn listen_to(source: String) -> Result<(), String> {
        if !source.starts_with('@') {
            // Later calls have no effect.
            let _ = RULES.set(read(&source)?);
        }
        let _ = SOURCE.set(source);
        Ok(())
    }

    pub(crate) fn fallible(point: Point) -> io::Result<()> {
        let mut outcome = Ok(());
        for rule in rules().iter().filter(|rule| rule.point == point) {
            let pass = rule.passes.fetch_add(1, SeqCst) + 1;
            if pass == rule.at || (rule.and_later && pass > rule.at) {
                outcome = rule.act(pass);
            }
        }
        // After a failed sync the kernel may have dropped the data, so a later success proves
        // nothing.
        if point == Point::FlushAfter && FAILED.load(SeqCst) {
            eprintln!("FAILPOINT flush.after: passed although a flush had failed");
        }
        outcome
    }

    fn rules() -> &'static [Rule] {
        if let Some(rules) = RULES.get() {
            return rules;
        }
        let Some(path) = SOURCE.get().and_then(|source| source.strip_prefix('@')) else {
            return &[];
        };
        let Ok(text) = fs::read_to_string(path) else {
            return &[];
        };
        match read(&text) {
            Ok(rules) => RULES.get_or_init(|| rules),
            Err(problem) => {
                // The test waits for an action that would never happen.
                eprintln!("FAILPOINTS: {problem}");
                std::process::exit(2);
            }
        }
    }

    fn read(text: &str) -> Result<Vec<Rule>, String> {
        let rules = text.trim().split(';').filter(|rule| !rule.trim().is_empty());
        rules.map(|rule| Rule::read(rule.trim())).collect()
    }

    impl Rule {
        fn read(text: &str) -> Result<Self, String> {
            let wrong = |what: &str| format!("{text:?} {what}; e.g. append.before=7->abort");
            let (name, rest) = text.split_once('=').ok_or_else(|| wrong("has no ="))?;
            let (at, action) = rest.split_once("->").ok_or_else(|| wrong("has no ->"))?;
            let point = Point::ALL.into_iter().find(|point| point.name() == name);
            let point = point.ok_or_else(|| wrong("contains no known point"))?;
            let (at, and_later) = match at.strip_suffix('+') {
                Some(at) => (at, true),
                None => (at, false),
            };
            let at = at.parse().ok().filter(|at| *at > 0);
            let sleep = || action.strip_prefix("sleep(")?.strip_suffix(')')?.parse().ok();
            let action = match action {
                "abort" => Some(Action::Abort),
                // Only callers of this point handle errors.
                "error" if point == Point::FlushBefore => Some(Action::Error),
                _ => sleep().map(|ms| Action::Sleep(Duration::from_millis(ms))),
            };
            Ok(Self {
                point,
                at: at.ok_or_else(|| wrong("has no valid pass number"))?,
                and_later,
                action: action.ok_or_else(|| wrong("has no action that is possible there"))?,
                passes: AtomicU64::new(0),
            })
        }

        fn act(&self, pass: u64) -> io::Result<()> {
            let name = self.point.name();
            match self.action {
                Action::Abort => {
                    eprintln!("FAILPOINT {name}: abort at pass {pass}");
                    std::process::abort()
                }
                Action::Sleep(time) => {
                    if pass == self.at {
                        eprintln!("FAILPOINT {name}: sleep at pass {pass}");
                    }
                    std::thread::sleep(time);
                    Ok(())
                }
                Action::Error => {
                    FAILED.store(true, SeqCst);
                    eprintln!("FAILPOINT {name}: error at pass {pass}");
                    Err(io::Error::other("FAILPOINT: simulated disk error"))
                }
            }
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn invalid_rules_are_rejected() {
            let rules =
                read("append.before=7->abort; flush.before=1+->sleep(30);flush.before=2->error").unwrap();
            let found: Vec<_> = rules
                .iter()
                .map(|rule| (rule.point, rule.at, rule.and_later, rule.action))
                .collect();
            let sleep = Action::Sleep(Duration::from_millis(30));
            assert_eq!(
                found,
                [
                    (Point::AppendBefore, 7, false, Action::Abort),
                    (Point::FlushBefore, 1, true, sleep),
                    (Point::FlushBefore, 2, false, Action::Error),
                ]
            );
            for nonsense in [
                "append.before",
                "append.before=7",
                "append.before=0->abort",
                "append.before=x->abort",
                "append.before=1->panic",
                "append.before=1->error",
                "nowhere=1->abort",
                "append.before=1->sleep(x)",
            ] {
                assert!(read(nonsense).is_err(), "{nonsense}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique() {
        let mut names: Vec<_> = Point::ALL.iter().map(|point| point.name()).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Point::ALL.len());
    }
}
