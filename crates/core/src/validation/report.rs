//! Checks reports and summaries.

use super::text::check_at_most;
use crate::command::reply::Refusal;
use crate::command::{ReportBatch, ReportItem, SessionStamp};
use crate::limits::{MAX_CLASSES, MAX_LISTED_OUTCOMES, MAX_OUTCOMES, MAX_REPORT_ITEMS};
use crate::report::meaning::MAX_FACTS;
use crate::report::{CallResults, Order, ReportDetails, Sample, Summary};
use crate::types::ids::{Name, PermitId};
use crate::validation::check_reason;
use crate::validation::option::check_class;

impl ReportBatch {
    /// Checks the batch, its session and its items.
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        Self::check_len(self.items.len())?;
        if let Some(stamp) = &self.session {
            stamp.validate()?;
        }
        for (i, item) in self.items.iter().enumerate() {
            let result = item.validate();
            result.map_err(|refusal| refusal.within(&format!("items[{i}]")))?;
        }
        Ok(())
    }

    /// Checks the number of items.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `items`.
    pub fn check_len(items: usize) -> Result<(), Refusal> {
        if items == 0 || items > MAX_REPORT_ITEMS {
            let problem = format!("has {items} entries, 1 ..= {MAX_REPORT_ITEMS} are allowed");
            return Err(Refusal::invalid("items", problem));
        }
        Ok(())
    }
}

impl SessionStamp {
    /// Checks the sequence number.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `session.sequence`.
    pub fn validate(&self) -> Result<(), Refusal> {
        if self.sequence == 0 {
            return Err(Refusal::invalid("session.sequence", "is 0, it begins with 1"));
        }
        Ok(())
    }
}

impl ReportItem {
    fn validate(&self) -> Result<(), Refusal> {
        self.name.validate()?;
        self.summary.validate()?;
        Self::check_permit(self.permit, &self.summary)?;
        check_reason(self.reason.as_deref())?;
        self.metadata.validate()?;
        match &self.details {
            Some(details) => details.validate(&self.summary),
            None => Ok(()),
        }
    }

    /// Checks that an item with a permit has exactly one outcome: a permit admits one call.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `summary`.
    pub fn check_permit(permit: Option<PermitId>, summary: &Summary) -> Result<(), Refusal> {
        if permit.is_some() && summary.calls() != 1 {
            return Err(Refusal::invalid(
                "summary",
                "must have exactly one outcome when a permit is named",
            ));
        }
        Ok(())
    }
}

impl ReportDetails {
    /// Checks the details of an item with this summary.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names the field.
    pub fn validate(&self, summary: &Summary) -> Result<(), Refusal> {
        check_details(summary, self.sample, &self.classes, &self.order)?;
        if self.findings.len() > MAX_FACTS {
            return Err(Refusal::invalid(
                "facts",
                format!("must have at most {MAX_FACTS} entries"),
            ));
        }
        let names = self
            .findings
            .iter()
            .flat_map(|group| [&group.class, &group.shared.code]);
        names.flatten().try_for_each(|name| check_class("facts", name))?;
        self.consecutive
            .as_ref()
            .map_or(Ok(()), Summary::validate)
            .map_err(|refusal| refusal.within("consecutive"))?;
        let results = self.results.as_deref().map_or(Ok(()), CallResults::validate);
        results.map_err(|refusal| refusal.within("results"))
    }
}

impl CallResults {
    fn validate(&self) -> Result<(), Refusal> {
        self.summary.validate()?;
        check_details(&self.summary, self.sample, &self.classes, &self.order)
    }
}

fn check_details(
    summary: &Summary,
    sample: Option<Sample>,
    classes: &[(Name, u64)],
    order: &Order,
) -> Result<(), Refusal> {
    if let Some(sample) = sample {
        sample.validate()?;
    }
    check_at_most("classes", classes.len(), "classes", MAX_CLASSES)?;
    let mut failures = 0_u64;
    for (i, (class, count)) in classes.iter().enumerate() {
        check_class("classes", class)?;
        if *count == 0 || classes[..i].iter().any(|(earlier, _)| earlier == class) {
            let problem = format!("must name {class:?} once, with at least one failure");
            return Err(Refusal::invalid("classes", problem));
        }
        failures = failures.saturating_add(*count);
    }
    if failures > summary.failures {
        let problem = format!("has {failures} failures, more than the summary");
        return Err(Refusal::invalid("classes", problem));
    }
    check_order(order, &sample.unwrap_or_else(|| summary.sample()))
}

fn check_order(order: &Order, calls: &Sample) -> Result<(), Refusal> {
    let runs = order.encoded().len();
    let problem = if runs > MAX_LISTED_OUTCOMES {
        format!("has {runs} runs, at most {MAX_LISTED_OUTCOMES} are allowed")
    } else if !order.is_well_formed() {
        "must have 4 times the length of each run, plus 1 for failures or 2 for slow calls".to_owned()
    } else if runs > 0 && order.sample() != *calls {
        "must have the calls of the sample, or without one those of the summary".to_owned()
    } else {
        return Ok(());
    };
    Err(Refusal::invalid("order", problem))
}

impl Sample {
    /// Checks the limit, and that the parts are not more than the whole.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `sample.calls`.
    pub fn validate(&self) -> Result<(), Refusal> {
        if self.calls > MAX_OUTCOMES {
            let problem = format!("is {}, at most {MAX_OUTCOMES} are allowed", self.calls);
            return Err(Refusal::invalid("sample.calls", problem));
        }
        if self.failures.saturating_add(self.slow) > self.calls {
            let problem = "must be at least failures and slow together";
            return Err(Refusal::invalid("sample.calls", problem));
        }
        Ok(())
    }
}

impl Summary {
    /// Checks the limits, and that a sequence of outcomes with this summary exists.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `summary.<field>`.
    pub fn validate(&self) -> Result<(), Refusal> {
        let fail = |field: &str, problem: &str| Err(Refusal::invalid(format!("summary.{field}"), problem));
        let counts = [
            ("failures", self.failures),
            ("successes", self.successes),
            ("ignored", self.ignored),
            ("rejected", self.rejected),
            ("slow", self.slow),
        ];
        for (field, count) in counts {
            if count > MAX_OUTCOMES {
                return fail(field, &format!("is {count}, at most {MAX_OUTCOMES} are allowed"));
            }
        }
        let Self {
            failures,
            successes,
            leading_failures,
            longest_failures,
            trailing_failures,
            leading_successes,
            ..
        } = *self;
        if failures == 0 || successes == 0 {
            // All successes or all failures are a single run.
            for (field, run) in [
                ("leading_failures", leading_failures),
                ("longest_failures", longest_failures),
                ("trailing_failures", trailing_failures),
            ] {
                if run != failures {
                    return fail(
                        field,
                        "must equal failures when there are no successes, and be 0 without failures",
                    );
                }
            }
            if leading_successes != successes {
                return fail(
                    "leading_successes",
                    "must equal successes when there are no failures, and be 0 without successes",
                );
            }
            return Ok(());
        }
        if (leading_failures == 0) == (leading_successes == 0) {
            return fail(
                "leading_successes",
                "and leading_failures: exactly one of them begins a sequence that has both",
            );
        }
        let ends = leading_failures.saturating_add(trailing_failures);
        if leading_failures > longest_failures {
            return fail("leading_failures", "must not exceed longest_failures");
        }
        if trailing_failures > longest_failures {
            return fail("trailing_failures", "must not exceed longest_failures");
        }
        if longest_failures == 0 || longest_failures > failures {
            return fail("longest_failures", "must be between 1 and failures");
        }
        if ends > failures {
            return fail(
                "failures",
                "must be at least leading_failures and trailing_failures together",
            );
        }
        // Failures that are neither at the start nor at the end are between successes, in runs that
        // are not longer than the longest.
        let inner = failures - ends;
        let longest_is_inside = leading_failures < longest_failures && trailing_failures < longest_failures;
        if longest_is_inside && inner < longest_failures {
            return fail(
                "longest_failures",
                "fits neither the ends nor what is between them",
            );
        }
        // The successes that are needed to separate the runs of failures.
        let runs = inner.div_ceil(longest_failures);
        let separators = if leading_failures > 0 {
            // F.. S [run S]*: one success after the leading failures, and one after each inner run.
            1 + runs
        } else {
            // S.. [run S]* F..: the leading successes, and one success after each inner run.
            leading_successes.saturating_add(runs)
        };
        if successes < separators {
            return fail("successes", "are too few for so many runs of failures");
        }
        if leading_failures == 0 {
            if leading_successes > successes {
                return fail("leading_successes", "must not exceed successes");
            }
            if inner == 0 && leading_successes < successes && trailing_failures > 0 {
                return fail(
                    "leading_successes",
                    "must equal successes when all failures come after them",
                );
            }
            if inner == 0 && trailing_failures == 0 {
                return fail("failures", "must be somewhere: inside or at the end");
            }
        }
        Ok(())
    }
}
