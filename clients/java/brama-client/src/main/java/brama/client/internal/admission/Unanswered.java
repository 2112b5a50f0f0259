package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.admission.items.Outcomes.Taken;
import brama.client.internal.admission.rejection.Throttle;
import brama.client.internal.base.Json;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Tracks calls that keep running or are cancelled before the dependency answers. They do not count
 * as failures, but they can be the only sign of a hang. So they feed the {@link Throttle}, and the
 * cluster gets their number for the circuit's status. Needs the gate's lock. See "Cancelled calls"
 * in docs/internals/protocol.md.
 */
final class Unanswered {
  /** Regular reports closer together than this, as by a flush, say nothing about answers. */
  private static final long MIN_CHECK = 500 * MILLI;

  /** Calls that still run are reported again after this time. */
  private static final long REPEAT = 10 * SECOND;

  /** They are forgotten if nothing changes for this long: a program can fail to end a call. */
  private static final long FORGET = 600 * SECOND;

  private record Calls(long running, long cancelled) {}

  Throttle throttle = new Throttle();

  /** The calls that were cancelled since the last answer. */
  private long cancelled;

  // Whether a call was answered since the last check, and whether calls waited at that check.
  private boolean hasAnswer;
  private boolean hadCalls;
  private long nextCheck = -NEVER;

  // What was last reported, with the times of its first and of its last report.
  private @Nullable Calls reported;
  private long firstAt;
  private long lastAt;

  /** Follows successes or a failure. */
  void onAnswer() {
    hasAnswer = true;
    if (cancelled > 0) {
      cancelled = 0;
      throttle = new Throttle();
    }
  }

  void onIgnored(CallState call, long now) {
    if (call.abandoned && call.duration(now) >= Throttle.MIN_WAIT) {
      cancelled++;
      throttle.onCancel(call.began, call.duration(now));
    } else {
      throttle.onOtherEnd();
    }
  }

  /** Adds the item that a regular report must have, if any. */
  void addTo(List<Taken> items, long running, long now) {
    if (now < nextCheck) {
      return;
    }
    var calls = new Calls(running, cancelled);
    boolean isSilent = !hasAnswer && hadCalls;
    hadCalls = calls.running + calls.cancelled > 0;
    hasAnswer = false;
    nextCheck = now + MIN_CHECK;
    if (!(isSilent && hadCalls)) {
      reported = null;
      return;
    } else if (!calls.equals(reported)) {
      reported = calls;
      firstAt = now;
    } else if (calls.running == 0 || now - firstAt >= FORGET || now - lastAt < REPEAT) {
      return;
    }
    lastAt = now;
    Json counts = Json.of("running", calls.running, "cancelled", calls.cancelled);
    items.add(
        new Taken(Json.of("generation", 0, "summary", Json.EMPTY, "unanswered", counts), now, 0));
  }
}
