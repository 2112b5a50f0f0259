package brama.client.internal.admission.items;

import brama.client.internal.admission.items.Outcomes.Taken;
import brama.client.internal.base.Json;
import brama.client.internal.outcome.Cause;
import brama.client.internal.outcome.Facts;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Counts the failures of one report item by their facts, for the item's field {@code facts}.
 *
 * <p>An <i>item</i> is the part of a report that has outcomes of one circuit. The <i>facts</i> of a
 * failure are what the client reads from the error, such as its status and the provider's code.
 * From them, the cluster tells a wrong request from an outage. The <i>class</i> of a failure is the
 * name for which a policy can have a rule, such as "503" or the type of the error.
 *
 * <p>Failures share one entry if they have the same class, and their facts differ at most in times,
 * such as the call's duration. For example, three declined cards give one entry with the class
 * {@code CardError}, the status 402, and 3 failures. An item has at most 16 entries. The entry of
 * the newest failure comes last.
 */
public final class FactCounts {
  private static final int MAX_ENTRIES = 16;

  /**
   * The most that the facts of one circuit may add to a request, because a node refuses a request
   * that is too large. The <i>weight</i> of JSON is the length of its text, or more if it has many
   * objects and lists.
   */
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

  /** Returns whether this failure can be added without dropping its facts. */
  boolean hasRoomFor(@Nullable Cause failure) {
    return entries.size() < MAX_ENTRIES
        || failure == null
        || failure.facts() == null
        || indexOf(failure.errorClass(), failure.facts()) >= 0;
  }

  /** Counts failures with these facts. If the item has no room, it drops the facts. */
  void add(String errorClass, Facts facts, long failures) {
    int index = indexOf(errorClass, facts);
    long earlier = index < 0 ? 0 : entries.remove(index).failures;
    if (entries.size() < MAX_ENTRIES) {
      entries.add(new Entry(errorClass, facts, earlier + failures));
    }
  }

  /**
   * Adds the entries of another item. An item counts a limited number of classes, which {@code
   * results} has. An entry whose class is not among them keeps its facts, but loses its class.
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
