//! Turns a recorded timeline into the input of a trial: its calls and commands, in order.
//!
//! It also finds the times whose calls are unknown. For example, the recorded circuit rejected
//! calls while it was open, but the tried circuit might have admitted them.

use std::collections::VecDeque;
use std::iter::Peekable;

use brama_core::status::state::StateName;
use brama_proto::v1::{self, EventType as Type};

use super::bounds::Bounds;
use super::{NEVER, Trial, ms, ms_of};
use crate::outcomes::Outcomes;
use crate::slices::Slice;
use crate::time::MINUTE_MS;
use crate::timeline::{Gap, Timeline};

/// Something that happens to the tried circuit. Times are in milliseconds.
pub(super) enum Moment<'a> {
    Calls(Box<Calls<'a>>),
    Command(u64, Command),
}

/// The calls of a time.
#[derive(Clone, Default)]
pub(super) struct Calls<'a> {
    pub(super) time: Bounds,
    pub(super) slice: Slice,
    /// To which the slice belongs. `None`: nothing was reported.
    pub(super) outcomes: Option<&'a Outcomes>,
    pub(super) unknown: Unknown,
    /// Only some part of the slice belongs here, because a command came in between.
    pub(super) is_split: bool,
}

/// Who gets calls that the history does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Unknown {
    #[default]
    Nobody,
    /// The recorded circuit was half-open. Another half-open one gets the same probes.
    ClosedCircuits,
    AllCircuits,
}

/// What happens with every policy.
#[derive(Clone, Copy, Debug)]
pub(super) enum Command {
    /// Opens by hand, until this time.
    Open(u64),
    /// That opening ends at another time.
    OpenUntil(u64),
    Close,
    /// Also a removal and a registration.
    Reset,
    /// The leader has fired the timers up to this deadline.
    Fire(u64),
}

impl Moment<'_> {
    pub(super) fn begins(&self) -> u64 {
        match self {
            Self::Calls(calls) => calls.time.lo,
            Self::Command(at, _) => *at,
        }
    }
}

/// The moments of a timeline.
pub(super) struct Recorded<'a> {
    timeline: &'a Timeline,
    calls: Peekable<Box<dyn Iterator<Item = Calls<'a>> + 'a>>,
    events: &'a [v1::Event],
    gaps: &'a [Gap],
    ready: VecDeque<Moment<'a>>,
    /// The end, and the state at that time. `None` when it is reached.
    end: Option<(u64, StateName)>,
    now: u64,
    /// What clients obeyed.
    state: StateName,
    expires_at: u64,
    is_opened_by_hand: bool,
    /// No policy admits calls.
    is_forced_open: bool,
    /// Before this time, calls are unknown in every state.
    unknown_until: u64,
    split: Option<Calls<'a>>,
}

impl<'a> Recorded<'a> {
    pub(super) fn new(trial: &Trial<'_>, timeline: &'a Timeline) -> Self {
        let calls = timeline.minutes.iter().flat_map(|(minute, content)| {
            let start = u64::from(*minute) * MINUTE_MS;
            content.outcomes.iter().flat_map(move |outcomes| {
                outcomes.each_slice().map(move |slice| Calls {
                    time: Bounds::new(
                        start + u64::from(slice.first_ms),
                        start + u64::from(slice.last_ms),
                    ),
                    slice,
                    outcomes: Some(outcomes),
                    ..Calls::default()
                })
            })
        });
        let mut calls = (Box::new(calls) as Box<dyn Iterator<Item = Calls<'a>>>).peekable();
        let first_event = timeline.events.iter().find(|event| event.name.is_some());
        let first = first_event.map_or(NEVER, |event| ms_of(event.time));
        let first = first.min(calls.peek().map_or(NEVER, |calls| calls.time.lo));
        // The trial begins where the history of the circuit begins.
        let (before, gaps) = timeline
            .gaps
            .split_at(timeline.gaps.partition_point(|gap| ms(gap.to) <= first));
        let first_mode = timeline.events.iter().find_map(|event| event.mode.as_ref());
        Self {
            timeline,
            calls,
            events: &timeline.events,
            gaps,
            ready: VecDeque::new(),
            end: Some((ms(trial.to), trial.current.state)),
            now: ms(before
                .last()
                .map_or(Trial::warm_up_from(trial.from), |gap| gap.to)),
            state: StateName::Closed,
            expires_at: NEVER,
            is_opened_by_hand: false,
            is_forced_open: first_mode.map_or(trial.current.is_forced_open, |change| {
                change.previous() == v1::Mode::ForcedOpen
            }),
            unknown_until: 0,
            split: None,
        }
    }

    /// Takes what comes next. `None`: nothing is left.
    fn advance(&mut self) -> Option<()> {
        // Within a millisecond, generations decide: each transition begins another one.
        let event = self
            .events
            .first()
            .map_or((NEVER, 0), |event| (ms_of(event.time), event.generation));
        let calls = self
            .calls
            .peek()
            .and_then(|calls| Some((calls.time.lo, calls.outcomes?.generation)));
        let calls = calls.unwrap_or((NEVER, 0));
        if let Some(gap) = self.gaps.first().filter(|gap| ms(gap.from) <= event.min(calls).0) {
            self.gaps = &self.gaps[1..];
            self.pass(ms(gap.from), self.state);
            self.unknown_until = self.unknown_until.max(ms(gap.to));
            self.expires_at = NEVER;
        } else if let Some(calls) = self.calls.next_if(|_| calls < event) {
            self.add_calls(calls);
        } else if let Some(event) = self.events.split_off_first() {
            if event.name.is_some() {
                self.add_event(event);
            }
        } else {
            let (end, state) = self.end.take()?;
            self.pass(end, state);
        }
        Some(())
    }

    /// Adds the unknown calls up to a time, at which the circuit had this state.
    fn pass(&mut self, to: u64, state: StateName) {
        if self.state != state && state != StateName::Closed {
            // The transition is not in the timeline.
            (self.state, self.expires_at) = (StateName::Open, NEVER);
        }
        while self.now < to {
            let (unknown, until) = self.unknown();
            let until = until.min(to);
            if unknown != Unknown::Nobody {
                let time = Bounds::new(self.now, until - 1);
                self.ready.push_back(Moment::Calls(Box::new(Calls {
                    time,
                    unknown,
                    ..Calls::default()
                })));
            }
            self.now = until;
        }
        self.state = state;
    }

    /// Who gets unknown calls now, and until when.
    fn unknown(&self) -> (Unknown, u64) {
        match self.state {
            _ if self.now < self.unknown_until => (Unknown::AllCircuits, self.unknown_until),
            StateName::Closed => (Unknown::Nobody, NEVER),
            _ if self.is_forced_open => (Unknown::Nobody, NEVER),
            StateName::Open if self.now < self.expires_at => (Unknown::AllCircuits, self.expires_at),
            _ => (Unknown::ClosedCircuits, NEVER),
        }
    }

    fn add_calls(&mut self, mut calls: Calls<'a>) {
        // Mixed outcomes can be of several states.
        let exact = calls.outcomes.filter(|outcomes| !outcomes.is_mixed);
        self.pass(calls.time.lo, exact.map_or(self.state, |outcomes| outcomes.state));
        if calls.slice.is_merged {
            calls.unknown = self.unknown().0;
        }
        for event in self
            .events
            .iter()
            .take_while(|event| ms_of(event.time) < calls.time.hi)
        {
            calls.is_split |=
                event.cause() == v1::Cause::Manual && event.name.is_some() && event.mode.is_none();
            if event.r#type() == Type::CircuitOpened {
                calls.unknown = Unknown::AllCircuits;
            }
        }
        self.now = self.now.max(calls.time.hi);
        self.split = calls.is_split.then(|| calls.clone());
        self.ready.push_back(Moment::Calls(Box::new(calls)));
    }

    fn add_event(&mut self, event: &v1::Event) {
        let (at, until) = (ms_of(event.time), ms_of(event.expires_at));
        self.pass(at, state_name(event.previous_state()));
        self.state = state_name(event.new_state());
        if let Some(command) = self.command(event) {
            self.ready.push_back(Moment::Command(at, command));
            let rest = self.split.clone().filter(|calls| calls.time.hi > at);
            self.ready
                .extend(rest.map(|calls| Moment::Calls(Box::new(calls))));
        }
        if let Some(change) = &event.mode {
            self.is_forced_open = change.mode() == v1::Mode::ForcedOpen;
        }
        let minute = at / MINUTE_MS;
        match event.r#type() {
            Type::CircuitOpened if self.lacks_events(minute) => {
                self.unknown_until = self.unknown_until.max((minute + 1) * MINUTE_MS);
                self.expires_at = NEVER;
            }
            Type::CircuitOpened | Type::ExpiryChanged | Type::ModeChanged => self.expires_at = until,
            // Some clients did not call.
            Type::ReporterSuspect => self.unknown_until = self.unknown_until.max(until),
            Type::CircuitClosed if event.ramp_ends_at.is_some() => {
                self.unknown_until = self.unknown_until.max(ms_of(event.ramp_ends_at));
            }
            Type::Registration => (self.is_forced_open, self.unknown_until) = (false, 0),
            _ => {}
        }
    }

    fn command(&mut self, event: &v1::Event) -> Option<Command> {
        let is_manual = event.cause() == v1::Cause::Manual;
        let until = ms_of(event.expires_at);
        match event.r#type() {
            Type::CircuitOpened | Type::ShadowOpened => {
                self.is_opened_by_hand = is_manual;
                is_manual.then_some(Command::Open(until))
            }
            Type::ExpiryChanged => self.is_opened_by_hand.then_some(Command::OpenUntil(until)),
            Type::CircuitClosed | Type::ShadowClosed => is_manual.then_some(Command::Close),
            Type::CircuitHalfOpened => {
                (self.expires_at <= ms_of(event.time)).then_some(Command::Fire(self.expires_at))
            }
            Type::CircuitReset
            | Type::ShadowReset
            | Type::Registration
            | Type::ConnectionUnregistered
            | Type::ConnectionRemoved => Some(Command::Reset),
            _ => None,
        }
    }

    fn lacks_events(&self, minute: u64) -> bool {
        let minutes = &self.timeline.minutes;
        let found = minutes.binary_search_by_key(&minute, |(minute, _)| u64::from(*minute));
        found.is_ok_and(|i| minutes[i].1.events_left_out > 0)
    }
}

impl<'a> Iterator for Recorded<'a> {
    type Item = Moment<'a>;

    fn next(&mut self) -> Option<Moment<'a>> {
        while self.ready.is_empty() {
            self.advance()?;
        }
        self.ready.pop_front()
    }
}

/// A circuit that does not exist rejects no calls.
fn state_name(state: v1::State) -> StateName {
    match state {
        v1::State::Open => StateName::Open,
        v1::State::HalfOpen => StateName::HalfOpen,
        _ => StateName::Closed,
    }
}
