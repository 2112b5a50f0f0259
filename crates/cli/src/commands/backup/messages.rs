//! How the commands for backups show progress, errors and times.

use brama_core::ClusterTime;
use brama_proto::convert;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use crate::exit::{CommandError, with_causes};
use crate::output::format;

const BAR_STEPS: u64 = 1000;

/// Takes the share that is done, from 0 to 1. If standard error is a terminal, it shows a bar
/// until it is dropped.
pub(super) fn progress_bar(action: &'static str) -> impl FnMut(f64) {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {percent:>3} % {elapsed}");
    let bar = ProgressBar::new(BAR_STEPS)
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        .with_message(action)
        .with_finish(ProgressFinish::AndClear);
    bar.tick();
    move |done| bar.set_position((done * BAR_STEPS as f64) as u64)
}

pub(super) fn failed(error: impl std::error::Error) -> CommandError {
    CommandError::general(with_causes(&error))
}

pub(super) fn time_text(time: ClusterTime) -> String {
    format::event_time(&convert::timestamp(time))
}
