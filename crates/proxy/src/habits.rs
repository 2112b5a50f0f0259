//! What is normal for an upstream, and so whether a caller that leaves has waited in vain.
//!
//! The proxy cannot see why a caller leaves. A program's timeout shows a hang, but a user also
//! leaves a slow call, or a stream between two events. So a wait counts only if the upstream
//! normally needs less. While that is not known, it counts only if it repeats: the timeout of a
//! program is always the same, and the patience of users is not.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::EARLY_LEAVE;

/// The normal pause of a stream is forgotten if no stream has shown it for this long.
const PAUSE_MEMORY: Duration = Duration::from_secs(600);
/// Each quicker response takes this part from the normal wait for a head.
const DECAY: u32 = 32;
/// On a busy host, waits with the same timeout differ by a twelfth, and at most by this.
const MAX_JITTER: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Habits {
    pub(crate) timeout: Duration,
    /// The milliseconds after which the slower of the recent heads came. 0: none has come.
    head_ms: AtomicU32,
    /// The callers that have left before any head came, and when the first one did.
    early: Mutex<(Waits, Option<Instant>)>,
    streams: [Mutex<Streams>; 2],
}

/// A body without a length. The kinds are known apart, because one upstream can have both.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stream {
    Events,
    Other,
}

/// What a caller shows that leaves a body after a silence of the timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    Normal,
    Timeout,
    /// Nothing is known of such streams. A scout reads on, and must [end](Habits::end_scout).
    Unknown {
        is_timeout: bool,
        is_scout: bool,
    },
}

#[derive(Debug, Default)]
struct Streams {
    /// A pause that is longer than the timeout and normal, and when a stream last showed it.
    pause: Option<(Duration, Instant)>,
    /// Whether a stream has ended, and has not outlasted such a pause before.
    are_brisk: bool,
    has_scout: bool,
    waits: Waits,
}

/// How long the last two callers have waited before they left.
#[derive(Debug, Default)]
struct Waits([Option<Duration>; 2]);

impl Habits {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            head_ms: AtomicU32::new(0),
            early: Mutex::default(),
            streams: Default::default(),
        }
    }

    /// A good head has come. Quick ones write nothing, so that threads keep the cache line.
    pub(crate) fn on_head(&self, took: Duration) {
        let took_ms = u32::try_from(took.max(EARLY_LEAVE).as_millis()).unwrap_or(u32::MAX);
        let known = self.head_ms.load(Relaxed);
        let normal = took_ms.max(known - known / DECAY);
        if normal != known {
            self.head_ms.store(normal, Relaxed);
        }
    }

    /// Whether a caller that leaves before the head is a timeout.
    pub(crate) fn is_late_for_head(&self, waited: Duration, now: Instant) -> bool {
        match self.head_ms.load(Relaxed) {
            0 => {
                let (waits, first) = &mut *self.early.lock();
                // After the timeout, a healthy upstream would have answered a patient caller.
                waits.repeats(waited) || now >= *first.get_or_insert(now) + self.timeout
            }
            normal => waited >= Duration::from_millis(normal.into()),
        }
    }

    /// A stream has outlasted a long pause, and pauses again. One pause alone can be a hang.
    pub(crate) fn on_rhythm(&self, stream: Stream, pause: Duration, now: Instant) {
        let mut known = self.streams[stream as usize].lock();
        // A much shorter pause does not confirm the longer one.
        match known.pause(now) {
            Some(longer) if longer > pause * 3 / 2 => {}
            other => known.pause = Some((pause.max(other.unwrap_or_default()), now)),
        }
        known.are_brisk = false;
    }

    /// A stream has ended without a long pause, or has not survived its first one.
    pub(crate) fn on_brisk_end(&self, stream: Stream) {
        self.streams[stream as usize].lock().are_brisk = true;
    }

    /// Whether such streams normally pause for longer than the timeout.
    pub(crate) fn has_rhythm(&self, stream: Stream, now: Instant) -> bool {
        self.streams[stream as usize].lock().pause(now).is_some()
    }

    /// Judges a caller that leaves a stream. `has_data`: the stream has delivered something.
    pub(crate) fn judge(&self, stream: Stream, silence: Duration, has_data: bool, now: Instant) -> Silence {
        let mut known = self.streams[stream as usize].lock();
        match known.pause(now) {
            Some(pause) if silence <= pause * 3 / 2 => return Silence::Normal,
            None if !known.are_brisk => {}
            _ => return Silence::Timeout,
        }
        // One caller alone opens no circuit, so its request is cancelled as usual.
        let is_scout = known.waits.0[0].is_some() && !std::mem::replace(&mut known.has_scout, true);
        // The timeout of a program is a little above that of its proxy.
        let is_prompt = !has_data || known.waits.0[0].is_none() || silence <= self.timeout * 3 / 2;
        let is_timeout = known.waits.repeats(silence) && is_prompt;
        Silence::Unknown { is_timeout, is_scout }
    }

    pub(crate) fn end_scout(&self, stream: Stream) {
        self.streams[stream as usize].lock().has_scout = false;
    }
}

impl Streams {
    fn pause(&self, now: Instant) -> Option<Duration> {
        self.pause
            .and_then(|(pause, at)| (now < at + PAUSE_MEMORY).then_some(pause))
    }
}

impl Waits {
    /// Remembers a wait, and returns whether it equals those before it.
    fn repeats(&mut self, wait: Duration) -> bool {
        let earlier = self.0;
        self.0 = [Some(wait), earlier[0]];
        earlier
            .iter()
            .flatten()
            .all(|other| other.abs_diff(wait) <= MAX_JITTER.min(wait / 12))
    }
}
