//! Joins the details of two items, if the cluster decides the same for the joined one.
//!
//! An order is a list of runs. Each is encoded as 4 times its length, plus 1 if its calls have
//! failed.
//!
//! See "Items" in docs/internals/protocol.md.

use brama_core::Name;
use brama_core::command::ReportItem;
use brama_core::limits::MAX_LISTED_OUTCOMES;
use brama_core::report::{Order, ReportDetails, Sample, Streams, Summary};

#[derive(PartialEq)]
enum Failures<'a> {
    None,
    /// All failures have this class. `None`: no failure has a class.
    Same(Option<&'a Name>),
    Different,
}

/// The details for one item in place of both. `Some(None)`: it needs none. `None`: the items must
/// stay apart.
pub(crate) fn joined(earlier: &ReportItem, later: &ReportItem) -> Option<Option<Box<ReportDetails>>> {
    let stays_apart = |item: &ReportItem| {
        let details = item.details.as_ref();
        details.is_some_and(|details| {
            details.retry_after_ms.is_some()
                || !details.facts.is_empty()
                || details.offline.is_some()
                || details.results.is_some()
                || details.sample.is_some()
                || details.consecutive.is_some()
        })
    };
    if stays_apart(earlier) || stays_apart(later) {
        return None;
    }
    let order_of = |item: &ReportItem| item.details.as_ref().map_or_default(|it| it.order.clone());
    let (first, second) = (order_of(earlier), order_of(later));
    let had_order = !first.is_empty() || !second.is_empty();
    let order = joined_order((first, &earlier.summary), (second, &later.summary));
    if had_order && order.is_empty() {
        return None;
    }
    let class = match (failures(earlier), failures(later)) {
        (Failures::Different, _) | (_, Failures::Different) => return None,
        (Failures::None, Failures::None) => None,
        (Failures::None, Failures::Same(class)) | (Failures::Same(class), Failures::None) => class,
        (Failures::Same(class), Failures::Same(next)) if class == next => class,
        _ => return None,
    };
    let failures = earlier.summary.failures.saturating_add(later.summary.failures);
    let both = [earlier, later]
        .into_iter()
        .filter_map(|item| item.details.as_ref());
    let details = ReportDetails {
        order,
        streams: (both.clone().map(|details| details.streams)).fold(Streams::default(), joined_streams),
        client_errors: both.flat_map(|details| details.client_errors.iter()).collect(),
        classes: class.map(|class| (class.clone(), failures)).into_iter().collect(),
        ..ReportDetails::default()
    };
    Some(details.boxed())
}

pub(crate) fn joined_streams(earlier: Streams, later: Streams) -> Streams {
    Streams {
        first_items: earlier.first_items + later.first_items,
        completed: earlier.completed + later.completed,
        broken: earlier.broken + later.broken,
    }
}

fn failures(item: &ReportItem) -> Failures<'_> {
    let classes = item.details.as_ref().map_or(&[][..], |details| &details.classes);
    match classes {
        _ if item.summary.failures == 0 => Failures::None,
        [] => Failures::Same(None),
        [(class, count)] if *count == item.summary.failures => Failures::Same(Some(class)),
        _ => Failures::Different,
    }
}

/// The order of the calls in two summaries, each with the order that its item states. Empty if the
/// joined summary determines it, if it is not known, or if it has too many runs.
pub(crate) fn joined_order(earlier: (Order, &Summary), later: (Order, &Summary)) -> Order {
    if earlier.1.then(later.1).sample().is_run() {
        return Order::default();
    }
    let (Some(mut order), Some(next)) = (known_order(earlier.0, earlier.1), known_order(later.0, later.1))
    else {
        return Order::default();
    };
    next.runs().for_each(|run| order.push(&run));
    if order.follows_from_summary() || order.encoded().len() > MAX_LISTED_OUTCOMES {
        return Order::default();
    }
    order
}

/// `stated`, or else the order that the summary determines. `None`: it is not known.
pub(crate) fn known_order(stated: Order, summary: &Summary) -> Option<Order> {
    if !stated.is_empty() {
        return Some(stated);
    }
    summary
        .parts()
        .map(|part| Some(part).filter(Sample::is_run))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use brama_core::CircuitName;
    use brama_core::report::Outcome;

    use super::*;
    use crate::session::item::Item;

    fn item(outcome: Outcome) -> Item {
        Item::of(CircuitName::new(None, "a").unwrap(), outcome)
    }

    /// The classes of the joined item, with their counts. `None`: the items stay apart.
    fn classes(earlier: &Item, later: &Item) -> Option<Vec<(Name, u64)>> {
        let details = joined(&earlier.0, &later.0)?;
        Some(details.map(|details| details.classes).unwrap_or_default())
    }

    #[test]
    fn only_failures_of_the_same_class_are_joined() {
        let success = item(Outcome::Success);
        let failure = item(Outcome::Failure);
        let timeout = item(Outcome::Failure).class("timeout");
        let other = item(Outcome::Failure).class("503");
        assert_eq!(classes(&failure, &failure), Some(vec![]));
        assert_eq!(classes(&timeout, &success), Some(vec![("timeout".into(), 1)]));
        assert_eq!(classes(&success, &timeout), Some(vec![("timeout".into(), 1)]));
        assert_eq!(classes(&timeout, &timeout), Some(vec![("timeout".into(), 2)]));
        assert_eq!(classes(&timeout, &other), None);
        assert_eq!(classes(&timeout, &failure), None);
        let asks_to_wait = item(Outcome::Failure).retry_after(Duration::from_secs(1));
        assert_eq!(classes(&failure, &asks_to_wait), None);
    }

    #[test]
    fn merged_items_add_up_their_client_errors() {
        let items = [401, 404, 401].map(|status| {
            let mut item = item(Outcome::Success);
            item.0
                .details
                .get_or_insert_default()
                .client_errors
                .add(status, 1);
            item
        });
        let (merged, _) = crate::session::item::merge(items.into());
        let counts = merged[0].details.as_ref().unwrap().client_errors.iter();
        assert_eq!(counts.collect::<Vec<_>>(), [(401, 2), (404, 1)]);
    }

    #[test]
    fn merged_items_keep_the_order_of_their_calls() {
        use Outcome::{Failure, Success};
        let outcomes = [Failure, Success, Success, Failure, Success, Failure, Failure];
        let (merged, _) = crate::session::item::merge(outcomes.map(item).into());
        assert_eq!(merged.len(), 1);
        assert_eq!(
            merged[0].details.as_ref().unwrap().order.encoded(),
            [5, 8, 5, 4, 9]
        );

        let mut early = item(Failure);
        early.0.details.get_or_insert_default().sample = Some(Sample::default());
        assert_eq!(
            joined(&early.0, &item(Success).0),
            None,
            "a sample has an order of its own"
        );
    }
}
