//! The memory, the metrics and the log of a process.

use brama_harness::{metrics, process_stats};

use super::*;

/// The log message of a node that has installed a snapshot.
pub(crate) const INSTALLED: &str = "installed a snapshot";

pub(crate) fn pid(node: &Node) -> Result<u32> {
    node.pid()
        .with_context(|| format!("node {} is not running", node.spec.id))
}

/// The memory that a process has allocated and used.
pub(crate) fn memory_mib(pid: u32) -> f64 {
    process_stats::anonymous_bytes(pid) as f64 / 1024.0 / 1024.0
}

/// A counter without labels, or the sum of a histogram.
pub(crate) async fn counter(node: &Node, name: &str) -> Result<u64> {
    let read = async || metrics::value(&metrics::scrape(node.spec.client).await.ok()?, name);
    Ok(wait_for(name, read).await? as u64)
}

/// How often the processes of this node have logged the text.
pub(crate) fn logged(node: &Node, text: &str) -> usize {
    node.log_tail(usize::MAX).matches(text).count()
}

/// Checks that memory grew by at most `limit`. All numbers are MiB.
pub(crate) fn check_growth(guarantee: &'static str, of: &str, [from, to]: [f64; 2], limit: f64) -> Findings {
    let mut findings = Findings::default();
    let shown = format!("{from:.1} MiB, then {to:.1} ({limit} more allowed)");
    findings.require(to - from <= limit, guarantee, || format!("{of} had {shown}"));
    if from == 0.0 {
        findings.inconclusive(format!("the memory of {of} was not measured"));
    }
    findings.figure(format!("memory of {of}"), shown);
    findings
}

pub(crate) fn highest(samples: &[f64]) -> f64 {
    samples.iter().copied().fold(0.0, f64::max)
}

/// The highest samples in the first and in the last third.
pub(crate) fn thirds(samples: &[f64]) -> [f64; 2] {
    let third = samples.len() / 3;
    [&samples[..third], &samples[samples.len() - third..]].map(highest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_found_and_a_short_run_has_no_result() {
        let verdict = |memory: &[f64]| check_growth("G10", "a node", thirds(memory), 16.0).verdict();
        assert_eq!(verdict(&[50.0, 90.0, 60.0]), Verdict::Holds);
        assert_eq!(verdict(&[50.0, 60.0, 67.0]), Verdict::Broken);
        assert_eq!(verdict(&[50.0]), Verdict::Unknown);
    }
}
