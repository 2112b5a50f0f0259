"""One guarded call, from its admission to its outcome. All ways to guard a call use it."""

import sys
import threading
from contextlib import AbstractContextManager, nullcontext, suppress
from contextvars import ContextVar
from math import inf
from typing import Protocol

from .._admission.decide import decide, reject_again
from .._admission.gate import Gate
from .._admission.shared import Shared
from .._admission.ticket import OVERDUE, UNCOUNTED, Caller, Refusal, Running, Ticket
from .._base.log import log
from .._base.loops import asyncio_loop, gevent_loop, in_event_loop, in_task, visible_deadline
from .._errors import CallTimeout, Rejected
from .._outcome.classifier import classify_abandoned, classify_error
from .._outcome.failure import is_interruption, is_rejection_by
from .._outcome.verdict import Failure, Kind, Verdict
from .._rules import Observer, Outcome, Rules
from .._session.runtime import Runtime
from .awaitable_detection import goes_to_await
from .limits import Reschedule, cancel_after, interrupt_after
from .waits import AsyncWakeup, Wakeup, waiting

# The shares of a deadline for which a call waits.
_VIEW_SHARE, _PERMIT_SHARE = 0.1, 0.25
# The seconds after which the sibling of a probe is overdue, and gives up if it has no deadline.
_OVERDUE_AFTER, _LONGEST_SIBLING_WAIT = 30, 120
# After so many failures of its inner calls, a call shares its slot no more. While the fleet is
# stopped, one failure is enough.
_MAX_FAILURES_INSIDE = 3
_OUTCOMES: dict[Kind | None, Outcome] = {"successes": "success", "failures": "failure"}
_UNLIMITED = nullcontext()
# These exceptions interrupt a block, but no time limit raises them in a task.
_EXITS = (GeneratorExit, KeyboardInterrupt, SystemExit)
# The marked calls inside which the current code runs. They share their permits and slots with it.
outer_calls: ContextVar[tuple[Attempt, ...]] = ContextVar("brama_outer_calls", default=())


class Binding:
    """Connects a `Circuit` to its gate in one runtime."""

    def __init__(self, runtime: Runtime, gate: Gate, rules: Rules) -> None:
        self.runtime, self.gate, self.timeout = runtime, gate, rules.timeout
        # The first element of `has_shortcut` says whether a `def` can run without an `Attempt`.
        # Hooks need one, and so does a timeout with which gevent interrupts the call.
        needs_attempt = rules.on_call or rules.telemetry or (rules.timeout and "gevent.monkey" in sys.modules)
        self.has_shortcut = (False,) if needs_attempt else runtime.is_current

    def refusal(self, now: float) -> Refusal | None:
        """The gate's last rejection, if a call can repeat it without an `Attempt`."""
        refusal, shared = self.gate.refusal, self.gate.shared
        if not (refusal and self.has_shortcut[0]) or self.runtime.needs_caller or outer_calls.get():
            return None
        return refusal if now < refusal.until and now < shared.stalls.trusted_until else None


class Handle(Protocol):
    """What a call needs of its `Circuit`."""

    _rules: Rules
    # What `_bind` has last returned.
    _cached: Binding | None

    def _bind(self) -> Binding: ...


def view_seconds(shared: Shared) -> float:
    """How long a caller waits for a view. In an event loop, it can have a deadline that we miss."""
    settings = shared.settings
    is_shortened = settings.on_unreachable != "reject" and in_event_loop()
    return settings.acquire_timeout * (_VIEW_SHARE if is_shortened else 1)


def caller_of(gate: Gate, deadline: float, now: float) -> Caller:
    """The caller of a call that has `deadline` seconds, which can be infinite."""
    limit = gate.shared.settings.acquire_timeout
    return Caller(
        began=now,
        until=now + min(limit, deadline * _VIEW_SHARE),
        permit_until=now + min(limit, deadline * _PERMIT_SHARE),
        probe_until=now + (deadline if deadline < inf else _LONGEST_SIBLING_WAIT),
        overdue_at=now + min(_OVERDUE_AFTER, deadline * _PERMIT_SHARE),
        view_seconds=limit if deadline < inf else view_seconds(gate.shared),
    )


class Attempt(Running):
    """A guarded call. A guard admits it once, and then ends it. Only the first end counts."""

    # Each call sets these. All other attributes have defaults, so only their users pay for them.
    __slots__ = (
        *("_circuit", "_runtime", "gate", "rules", "timeout", "ticket", "began", "slow_at", "fail_at"),
        *("is_async", "loop", "task", "is_inner", "is_marked", "counts_for_load", "ended", "counted"),
    )

    # Whether the call can have delivered items unseen, as a block in a generator can.
    hides_deliveries = False
    # The call's `timeout`, once the caller's block has begun.
    _block_timeout = inf
    _caller: Caller
    _observer: Observer | None = None
    # The rest is for streams, and `Stream` maintains it.
    is_stream = False
    stream_timeout: float | None = None
    # When the current wait passes `stream_timeout`, and since when the reader has been working.
    item_due = paused_at = inf
    # The seconds of the reader's earlier work, which count for no limit and no latency.
    reader_seconds = 0.0

    def __init__(self, circuit: Handle, binding: Binding | None = None) -> None:
        if binding is None and not ((binding := circuit._cached) and binding.runtime.is_current[0]):
            binding = circuit._bind()
        self._circuit, self._runtime, self.gate = circuit, binding.runtime, binding.gate
        self.rules = rules = circuit._rules
        self.timeout, self.ticket, self.task = rules.timeout, UNCOUNTED, 0
        self.slow_at = self.fail_at = inf
        self.loop = self.counted = None
        # A marked call is in its context, so that inner calls can share its permit or its slot.
        self.is_marked = self.is_inner = self.is_async = self.ended = False
        self.counts_for_load = True
        if rules.telemetry:
            self._observer = rules.telemetry(circuit)

    def take_over(self, call: Running) -> Attempt:
        """Continues a call that `run_plain` has admitted, and that a timer can have counted."""
        load = self.gate.load
        with self.gate.shared.lock:
            self.ticket, self.began = call.ticket, call.began
            self.fail_at, self.counted = call.fail_at, call.counted
            calls = load.others if call in load.others else load.slots
            calls[self] = None
            calls.pop(call, None)
        return self

    # Admission. Each of these raises `Rejected`.

    def admit_at_once(self) -> bool:
        """Returns false if the call must wait."""
        gate = self.gate
        now = self.began = gate.shared.now()
        # `gate.fast` and `gate.refusal` are cached results of the list in `decide`.
        is_current = now < gate.shared.stalls.trusted_until and now < gate.timers.next_at
        ticket = gate.fast if is_current else None
        # 1. Inside a probe: the call shares that probe's permit. `decide` has the further steps.
        if outer_calls.get() and self._join_outer_calls() and (self.timeout or not ticket):
            self.counts_for_load, self.is_waiting, self.slot_owner = False, False, None
            return True
        if ticket:
            self._start(ticket)
            return True
        if is_current and (refusal := gate.refusal) and now < refusal.until:
            raise self._end_rejected(reject_again(gate, refusal, now))
        if not gate.watched:
            self._runtime.watch(gate)
        self._caller = caller_of(gate, min(self.timeout or inf, visible_deadline()), now)
        return self._decide(first=True) is None

    def _join_outer_calls(self) -> bool:
        """Shares the slot of a running call of its circuit. Returns whether that is a probe."""
        for call in outer_calls.get():
            if call.gate is self.gate and not call.ended:
                self.gate.note_nesting()
                # A rejection inside an overdue sibling would cancel the probe, too.
                if call.ticket.probe or (call.ticket is OVERDUE and self.gate.is_probing()):
                    self.is_inner = True
                    return True
                if call._can_share_slot():
                    self.is_inner, self.slot_owner = True, call
        return False

    def _can_share_slot(self) -> bool:
        """A call can last for hours, and must not turn the guard off for the calls inside it."""
        state = self.gate.state
        return self.failures_inside < (1 if state.view.down else _MAX_FAILURES_INSIDE) and (
            self.ticket is state.ticket or state.is_current(self.ticket)
        )

    def admit_with(self, ticket: Ticket) -> None:
        """Admits a call that continues another one, as the request after a redirect does."""
        self.began = self.gate.shared.now()
        self._start(ticket)

    def wait(self) -> None:
        """Admits a call that `admit_at_once` has not."""
        self._caller = self._caller._replace(blocks=threading.get_ident())
        if in_task():  # No event loop stands still for as long as a probe takes.
            is_awaited = self.gate.delays_siblings() and goes_to_await()
            self._caller = self._caller._replace(probe_until=-inf, cannot_wait=is_awaited)
        with waiting(self.gate, self.gate.waiters, wakeup := Wakeup()):
            while (seconds := self._decide()) is not None:
                wakeup.wait(seconds)

    async def wait_async(self) -> None:
        with waiting(self.gate, self.gate.waiters, wakeup := AsyncWakeup()):
            while (seconds := self._decide()) is not None:
                await wakeup.wait(seconds)

    def _decide(self, first: bool = False) -> float | None:
        """Admits the call, or returns the seconds for which it waits for a change."""
        gate, inline, self.thread = self.gate, self._runtime.inline, threading.get_ident()
        try:
            answer = decide(gate, self._caller, self)
            if inline and not first and not isinstance(answer, Ticket):
                inline.work(answer - gate.shared.now())
                answer = decide(gate, self._caller, self)
        except Rejected as rejected:
            gate.shared.log_rejections()
            self._end_rejected(rejected)
            raise
        now = gate.shared.now()
        if not isinstance(answer, Ticket):
            return max(answer - now, 0)
        self.waited = 0 if gate.shared.alone and first else now - self.began
        self.began, self.is_marked = now, answer.probe or answer is OVERDUE
        self.must_flow = answer.probe or gate.state.view.down
        self._start(answer)
        return None

    def _end_rejected(self, rejected: Rejected) -> Rejected:
        self.ended = True
        self._finish("rejected", rejected)
        return rejected

    def _start(self, ticket: Ticket) -> None:
        """Begins the slot and the timers of an admitted call."""
        gate, timeout = self.gate, self.timeout
        load, state = gate.load, gate.state
        self.ticket = ticket
        # A call that can be cancelled fails by `limit` instead, with an exception for its caller.
        if timeout and not self.is_async:
            self.fail_at = self.began + timeout
        if state.view.slow:
            self.slow_at = self.began + state.view.slow
        (load.others if self.is_inner else load.slots)[self] = None
        gate.shared.work_queue.busy.add(gate.key)
        if self.fail_at < gate.timers.next_at or self.slow_at < gate.timers.next_at:
            gate.timers.schedule(self.due_at())
        # The call takes one of the plain tickets too, so that all kinds of calls are marked alike.
        if not (self.is_inner or next(gate.plain, None)):
            self.is_marked |= state.report.load
            if not self._runtime.needs_caller:
                gate.allow_plain_calls()
        may_be_in_trio = (timeout or self.is_async) and not self.loop
        if may_be_in_trio and (deadline := visible_deadline()) < (timeout or inf):
            load.timeout = deadline
        elif timeout:
            load.timeout = timeout

    # While the call runs

    def join_task(self) -> None:
        """Says that the current task makes the call."""
        self.is_async = True
        if loop := asyncio_loop():
            self.loop = self.gate.shared.stalls.of_loop(loop)
            self.task = id(sys.modules["asyncio"].current_task(loop))

    def enter(self) -> None:
        """Until `leave`, calls of the same circuit in this context share its slot or permit."""
        if self.is_marked:
            calls = outer_calls.get()
            outer_calls.set((*[call for call in calls if not call.ended], self) if calls else (self,))

    def leave(self) -> None:
        if self.is_marked:
            calls = outer_calls.get()
            outer_calls.set(() if calls == (self,) else tuple(call for call in calls if call is not self))

    def limit(self, awaits: bool) -> AbstractContextManager[Reschedule | None]:
        """Ends its block with `CallTimeout` at the `deadline`, unless a thread runs the block."""
        if not ((self.timeout or self.stream_timeout) and (awaits or gevent_loop())):
            return _UNLIMITED
        return (cancel_after if awaits else interrupt_after)(self.seconds_left(), self.timed_out)

    def deadline(self) -> float:
        at = self.began + self.reader_seconds + (self.timeout or inf)
        return at if at < self.item_due else self.item_due

    def seconds_left(self) -> float:
        left = self.deadline() - self.gate.shared.now()
        return left if left > 0 else 0

    def timed_out(self) -> CallTimeout:
        if self.item_due == self.deadline():
            return CallTimeout(f"no item from the circuit {self.gate} within {self.stream_timeout:g} s")
        return CallTimeout(f"no result from the circuit {self.gate} within {self.timeout:g} s")

    def begin_block(self) -> None:
        """In the caller's block, time alone makes the call neither slow nor a failure."""
        if self.timeout:
            self._block_timeout = self.timeout
        if self.due_at() < inf:
            with self.gate.shared.lock:
                self.gate.timers.check(self, self.gate.shared.now())
                self.slow_at = self.fail_at = inf

    def begin_exit(self) -> bool:
        """Lets the call fail if the exit of its block alone passes `timeout`. Returns if it can."""
        if self._block_timeout == inf:
            return False
        with self.gate.shared.lock:
            if self.ended or self.counted:
                return False
            self.gate.timers.move(self, self.slow_at, self.gate.shared.now() + self._block_timeout)
        return True

    def note_delivery(self) -> None:
        """An item of a stream or a part of a body is an answer."""
        if not self.has_delivered:
            self.has_delivered, self.is_waiting = True, False
            self.gate.on_answer()

    def note_item(self) -> None:
        if self.ended:
            return
        if is_first := not self.has_delivered:
            self.stop_running()
        if (is_first or self.must_flow) and not self.client_error:
            self.gate.on_item(self)

    def stop_running(self) -> None:
        self.note_delivery()
        if self.counts_for_load:
            kind: Kind = self.counted or ("ignored" if self.client_error else "successes")
            self.gate.load.end(self, self.latency(self.gate.shared.now()), kind)
            self.counts_for_load = False

    def latency(self, now: float) -> float:
        if not self.is_stream:
            return now - self.began
        return min(now, self.paused_at) - self.began - self.reader_seconds

    def duration(self) -> float:
        return self.gate.shared.now() - self.began

    # The end

    def succeed(self) -> None:
        self.end("successes")

    def end_unrun(self) -> None:
        """Ends a call that has returned a query which has not run."""
        if not self.ended:
            self.unrun = True
            with self.gate.shared.lock:
                kind = self.gate.recorder.kind_of_unrun(self)
            self.end(kind)

    def raised(self, error: BaseException, in_block: bool = False) -> None:
        """`in_block` says that the error comes from the caller's `with` block."""
        if not self.ended:
            self.end(*self.classify(error, in_block))

    def classify(self, error: BaseException, in_block: bool) -> Verdict:
        """How the call counts if it ends with `error`."""
        if self.is_stream and isinstance(error, StopIteration | StopAsyncIteration):
            return "successes", None
        if self.ticket.probe:
            with suppress(Exception):
                self.cancelled = is_interruption(error)
                self.rejected_inside = is_rejection_by(str(self.gate), error)
        works = self.gate.recorder.succeeded_at > self.began
        # With a `drop_limit`, the program has said which cancellations matter.
        is_exempt = isinstance(error, _EXITS) or self.hides_deliveries or self.rules.drop_limit
        self.is_abandoned = not is_exempt and is_interruption(error)
        return classify_error(self.rules, error, self._hung(), works, in_block)

    def _hung(self) -> float:
        """The seconds for `drop_limit`. After a stream's first item, only its last wait counts."""
        return self.gate.shared.now() - max(self.began, self.wait_began)

    def on_failed_fallback(self) -> None:
        """Says that the caller of a rejected call gets an exception after all."""
        if self.probes:
            with self.gate.shared.lock:
                self.probes.on_raised(self)

    def abandon(self) -> None:
        """Ends a call that was cancelled without an exception."""
        self.cancelled, self.is_abandoned = True, self.rules.drop_limit is None
        if not self.ended:
            self.end(*classify_abandoned(self.rules, self._hung()))

    def end(self, kind: Kind, failure: Failure | None = None) -> None:
        if not self.ended:
            self.ended = True
            self.gate.end(self, kind, failure, self.gate.shared.random())
            if self.rules.on_call or self.rules.telemetry or self._runtime.needs_caller:
                self._finish(_OUTCOMES.get(self.counted, "ignored"))

    def _finish(self, outcome: Outcome, rejected: Rejected | None = None) -> None:
        if self._observer:
            try:
                self._observer(outcome, self.duration(), rejected)
            except Exception:
                log.exception("OpenTelemetry failed")
        if hook := self.rules.on_call:
            try:
                hook(self._circuit, outcome, 0.0 if rejected else self.duration())
            except Exception:
                log.exception("`on_call` failed")
        if self._runtime.needs_caller:
            self._runtime.after_call(can_block=not self.is_async)
