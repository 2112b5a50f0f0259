package brama.client.internal.admission.items;

import brama.client.internal.admission.items.Outcomes.Taken;
import brama.client.internal.base.Json;
import brama.client.internal.outcome.Cause;
import brama.client.internal.outcome.Facts;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Counts the failures of one report item by their error class and their facts, such as an HTTP
 * status or an error code. The cluster uses the facts to tell a client error from an outage. The
 * newest entry comes last. See "Items" in docs/internals/protocol.md.
 */
public final class FactCounts {
  private static final int MAX_ENTRIES = 16;

  /** The most {@link Json#weigh} of a circuit's facts, because a node refuses large requests. */
  private static final int MAX_WEIGHT = 125_000;

  private record Entry(String errorClass, Facts facts, long failures) {}

  private final List<Entry> entries = new ArrayList<>();

  /** Removes the facts from the oldest items of a circuit, until the rest is within the weight. */
  public static void trim(List<Taken> items) {
    int weight = 0;
    for (int index = items.size() - 1; index >= 0; index--) {
      Json item = items.get(index).item();
      weight += item.has("facts") ? Json.weigh(item.list("facts")) : 0;
      if (weight > MAX_WEIGHT) {
        item.map().remove("facts");
      }
    }
  }

  boolean hasCapacityFor(@Nullable Cause failure) {
    return entries.size() < MAX_ENTRIES
        || failure == null
        || failure.facts() == null
        || indexOf(failure.errorClass(), failure.facts()) >= 0;
  }

  /** Counts failures with these facts. A full item drops the facts. */
  void add(String errorClass, Facts facts, long failures) {
    int index = indexOf(errorClass, facts);
    long earlier = index < 0 ? 0 : entries.remove(index).failures;
    if (entries.size() < MAX_ENTRIES) {
      entries.add(new Entry(errorClass, facts, earlier + failures));
    }
  }

  /**
   * An entry whose class does not fit into {@code results} keeps its facts, but loses its class.
   */
  void addAll(FactCounts other, Tally results) {
    for (Entry entry : other.entries) {
      add(results.hasClass(entry.errorClass) ? entry.errorClass : "", entry.facts, entry.failures);
    }
  }

  @Nullable List<Json> encode() {
    var encoded = new ArrayList<Json>();
    for (Entry entry : entries) {
      String errorClass = entry.errorClass.isEmpty() ? null : entry.errorClass;
      encoded.add(entry.facts.encode().put("class", errorClass).put("failures", entry.failures));
    }
    return encoded.isEmpty() ? null : encoded;
  }

  private int indexOf(String errorClass, Facts facts) {
    for (int index = entries.size() - 1; index >= 0; index--) {
      Entry entry = entries.get(index);
      if (entry.errorClass.equals(errorClass) && entry.facts.isLike(facts)) {
        return index;
      }
    }
    return -1;
  }
}
