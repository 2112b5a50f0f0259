/**
 * Collects the outcomes of a circuit, and encodes them for a report to the cluster.
 *
 * <p>A client does not report each call. It adds outcomes up in <i>items</i>, the entries of a
 * report, so 500 successes can be one item. {@link Outcomes} has the items that wait, {@link Tally}
 * the counts of one item, and {@link FactCounts} the details of that item's errors, such as their
 * HTTP statuses. This package knows nothing of how calls are admitted.
 */
@NullMarked
package brama.client.internal.admission.items;

import org.jspecify.annotations.NullMarked;
