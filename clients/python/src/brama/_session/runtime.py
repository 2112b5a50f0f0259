"""Starts and ends the parts that a client has in one process. A fork gets a new runtime."""

import _thread
import threading
from collections import OrderedDict
from contextlib import suppress
from itertools import islice
from math import inf

from .._admission.gate import Gate
from .._admission.rejection_log import RejectionLog
from .._admission.shared import Shared
from .._admission.work_queue import WorkQueue
from .._base.clock import real_time
from .._base.jitter import jitter
from .._base.log import log
from .._base.pid import fork_flag
from .._base.wire import Json, Key, key_of
from .._policy import cluster_options
from .._settings import Settings
from .._transport.nodes import Nodes
from . import process
from .feed import POLL_SECONDS, Feed
from .inline import Inline
from .link import MAX_CIRCUITS, Link
from .node_search import NodeSearch
from .poller import Poller
from .reporter import Reporter
from .requester import Requester
from .threads import Threads
from .watcher import Watcher

_EXIT_SECONDS = 2
# Above this number of circuits, the client forgets those that were idle for longest.
MAX_GATES = 10_000
# A worker that can be terminated waits for its reports. It spends a budget of seconds on that,
# and then at most this share of its time.
_REPORT_BUDGET, _REPORT_SHARE = 2, 0.1


class Runtime:
    def __init__(self, settings: Settings, alone: bool) -> None:
        lock, nodes = threading.RLock(), Nodes(settings.endpoints, self._on_down)
        reports, requests = threading.Condition(lock), threading.Condition(lock)
        first_report_at = real_time() + jitter.random() * settings.report_interval
        self.shared = Shared(
            settings,
            standalone=alone or not settings.endpoints,
            lock=lock,
            nodes=nodes,
            work_queue=WorkQueue(first_report_at, reports.notify_all, requests.notify),
            rejection_log=RejectionLog(reports.notify_all, threading.Lock()),
            on_pause=self._on_pause,
        )
        # The gate that has got a handle most recently comes last.
        self.gates = OrderedDict[Key, Gate]()
        self._forget_at = MAX_GATES
        self.link = Link(self.shared, nodes, self.gates)
        # Set while the callers do the work of the threads.
        self.inline: Inline | None = None
        # Whether the end of a call must call `after_call`.
        self.needs_caller = False
        # While its first byte is set, calls can use this runtime without asking their client.
        self.is_current = fork_flag()
        self._reporter, self._requester = Reporter(self.link, reports), Requester(self.link, requests)
        self._threads = Threads(self.link)
        self._node_search = NodeSearch(self.link, self._threads)
        self._feeds: list[Feed] = []
        self._reports_changed, self._requests_changed = reports, requests
        self._feeds_changed = threading.Condition(lock)
        self._started_at: float | None = None
        self._threads_fail = False
        self._in_debt_until = -inf
        self._ignored_options: set[str] = set()

    def gate(self, name: Json, declared: Json, handle: object) -> Gate:
        self.warn_of_ignored_options(declared.get("policy", {}))
        with self.shared.lock:
            if len(self.gates) >= self._forget_at:
                self._forget_idle()
            gate = self.gates.get(key := key_of(name)) or Gate(self.shared, name, declared)
            gate = self.gates.setdefault(key, gate)
            self.gates.move_to_end(key)
            gate.handles.add(handle)
            return gate

    def _forget_idle(self) -> None:
        now, excess = self.shared.now(), len(self.gates) - (MAX_GATES - MAX_CIRCUITS)
        idle = set(islice((gate for gate in self.gates.values() if gate.is_idle(now)), excess))
        for gate in idle:
            self.link.forget(gate)
        for feed in self._feeds:
            feed.remove(idle)
        # If most circuits must stay, not each new name may cause a search.
        self._forget_at = max(MAX_GATES, len(self.gates) + MAX_CIRCUITS)

    def warn_of_ignored_options(self, policy: Json) -> None:
        for option in cluster_options(policy) if self.shared.standalone else ():
            if option not in self._ignored_options:
                self._ignored_options.add(option)
                log.warning("a standalone client ignores the option %s, which needs a cluster", option)

    # The start

    def watch(self, gate: Gate) -> None:
        """Keeps the view of a circuit current from now on. The first one starts the threads."""
        self._start(gate)
        self._add(gate)

    def _add(self, gate: Gate) -> None:
        with self.shared.lock:
            if gate.watched or self.shared.alone:
                return
            if self.inline:
                self.inline.prepare(gate)
                return
            if len(self._feeds[-1].gates) >= MAX_CIRCUITS:
                self._feeds.sort(key=lambda feed: -len(feed.gates))
            if len(self._feeds[-1].gates) >= MAX_CIRCUITS:
                with suppress(RuntimeError):
                    self._add_feed()
            self._feeds[-1].add(gate)
            gate.watched = True
            if real_time() >= gate.registration.answered_at + POLL_SECONDS:
                gate.distrust_view()
                self._node_search.ask_all()
            gate.changed()

    def _start(self, first: Gate | None = None) -> None:
        shared, problem = self.shared, None
        with shared.lock:
            if self._started_at is not None or shared.alone:
                return
            process.at_exit(self._exit)
            if process.lacks_threads() and not process.is_uwsgi_master():
                problem = "start uWSGI with --enable-threads"
            elif process.forbids_daemon_threads():
                problem = "this subinterpreter allows no daemon threads"
            elif not (self._threads_fail or process.is_uwsgi_master()):
                try:
                    self._start_threads()
                    if first:  # Under the same lock, so that the first stream has it.
                        self._add(first)
                    return
                except RuntimeError as error:
                    problem, self._threads_fail = str(error), True
            if self.inline:
                return
            self.inline, self.needs_caller = Inline(self.link, self._reporter, self._requester), True
        if problem:
            log.warning("no thread runs, so guarded calls send the client's requests: %s", problem)
        if self._threads_fail and shared.stalls.trusted_until < inf:
            self.close(0)  # Some threads run, so callers cannot take over.

    def _start_threads(self) -> None:
        self.shared.stalls.start()
        self._threads.repeat("reporter", self._reporter.step)
        self._threads.repeat("requester", self._requester.step)
        self._add_feed()
        self.shared.on_wait = self._node_search.on_wait
        self.link.on_no_quorum = self._node_search.on_no_quorum
        if self.shared.settings.on_connectivity:
            self._threads.start("connectivity", self._announce_connectivity)
        self._started_at, self.inline, self.needs_caller = real_time(), None, process.can_be_terminated()

    def _add_feed(self) -> None:
        link, changed = self.link, self._feeds_changed
        feed = Watcher(link, changed, self._threads) if link.shared.settings.stream else Poller(link, changed)
        self._threads.repeat("watcher", feed.step)
        self._feeds.append(feed)

    # The connection

    def connected(self, wait: float) -> bool:
        """Whether all circuits get updates. It waits in the first `wait` seconds of the client."""
        shared = self.shared
        self._start()
        with shared.lock:
            if self._started_at is not None:
                self._feeds_changed.wait_for(
                    lambda: self._offline_at() == inf or self.link.nodes.down or shared.alone,
                    self._started_at + wait - real_time(),
                )
            return not shared.alone and (self.inline.connected if self.inline else self._offline_at() == inf)

    def _offline_at(self) -> float:
        return min(feed.offline_at for feed in self._feeds)

    def _announce_connectivity(self) -> None:
        shared, announced = self.shared, None
        while (hook := shared.settings.on_connectivity) and not shared.alone:
            with shared.lock:
                left = -shared.wake_time() + self._offline_at()
                online = left == inf or (announced if left > 0 else False)
                if online is None or online == announced:
                    if not shared.alone:
                        self._feeds_changed.wait(left if 0 < left < inf else None)
                    continue
            try:
                hook(announced := online)
            except Exception:
                log.exception("`on_connectivity` failed")

    def _on_down(self) -> None:
        with self.shared.lock:
            for gate in self.gates.values():
                if gate.waiters:
                    gate.changed()
            self._reports_changed.notify_all()
            if real_time() < (self._started_at or 0) + self.shared.settings.acquire_timeout:
                self._feeds_changed.notify_all()

    def _on_pause(self) -> None:
        """See "Lost time" in docs/internals/protocol.md."""
        for feed in self._feeds:
            feed.on_pause()
            for gate in feed.gates:
                gate.state.runs.clear()
                gate.distrust_view()
        for connection in self.link.connections():
            connection.end_pause()

    # Reports and the end

    def after_call(self, can_block: bool) -> None:
        """Reports in the caller, in a process that cannot rely on its threads or on its exit."""
        shared, began = self.shared, real_time()
        if not shared.is_own[0]:
            return
        if shared.alone:
            self.link.warn("the client is closed, so the outcomes of further calls are dropped")
        elif self.inline:
            if process.is_uwsgi_master():
                self._reporter.ask_for_flush()
            self.inline.work(shared.settings.acquire_timeout)
            shared.log_rejections()
        elif can_block and self._in_debt_until - began < _REPORT_BUDGET / _REPORT_SHARE:
            self.flush(shared.settings.acquire_timeout, wait_if_down=False)
            self._in_debt_until = max(self._in_debt_until, began) + (real_time() - began) / _REPORT_SHARE

    def flush(self, timeout: float, wait_if_down: bool = True) -> bool:
        """Without `wait_if_down`, it gives up as soon as no node can be reached."""
        shared, reporter = self.shared, self._reporter
        with shared.lock:
            if shared.alone or not any(gate.watched or self.inline for gate in self.gates.values()):
                return True
            for gate in self.gates.values():
                if not gate.waiters:
                    gate.permits.give_back(real_time())
                if gate.recorder.calls:  # Without the GIL, one can arrive just after `rest`.
                    shared.work_queue.busy.add(gate.key)
            dropped, number = shared.dropped, reporter.ask_for_flush()
            if not self.inline:
                self._reports_changed.wait_for(
                    lambda: (
                        reporter.has_flushed(number)
                        or shared.alone
                        or (not wait_if_down and self.link.nodes.down)
                    ),
                    timeout,
                )
        if inline := self.inline:
            inline.work(timeout, insist=True)
        return reporter.has_flushed(number) and dropped == shared.dropped

    def close(self, timeout: float, wait_if_down: bool = True) -> bool:
        shared, deadline = self.shared, real_time() + timeout
        if not shared.is_own[0]:
            return True
        if not wait_if_down:  # Each node gets one more attempt.
            self.link.nodes.forget_failures()
            for connection in self.link.connections():
                connection.end_pause()
        flushed = self.flush(timeout, wait_if_down)
        process.not_at_exit(self._exit)
        with shared.lock:
            for gate in self.gates.values():
                gate.recorder.settle(shared.now())
            was_alone, shared.alone, self.needs_caller = shared.alone, True, not shared.standalone
            for condition in (self._reports_changed, self._requests_changed, self._feeds_changed):
                condition.notify_all()
            shared.closings += 1
            for gate in self.gates.values():
                gate.set_offline_at(-inf)
                gate.readiness.on_change()
            listeners = list(shared.listeners)
        for connection in self.link.connections():
            connection.stop()
        if not was_alone:
            self._reporter.give_up()
        for listener in listeners:
            listener.close(deadline - real_time())
        shared.stalls.stop(deadline - real_time())
        self._threads.join(deadline)
        return flushed

    def _exit(self) -> None:
        self.close(_EXIT_SECONDS, wait_if_down=False)

    def release(self) -> None:
        """Closes the runtime of a client that is garbage. A finalizer must not wait for that."""
        shared = self.shared
        if self._started_at is not None and shared.is_own[0] and not (shared.alone or shared.listeners):
            with suppress(RuntimeError):
                _thread.start_new_thread(self.close, (shared.settings.timeout, False))

    def disown(self) -> None:
        """Ends the copy of a runtime in the child of a fork. A lost thread can own the lock."""
        shared = self.shared
        shared.is_own[0], shared.alone, shared.lock = False, True, threading.RLock()
        shared.stalls.trusted_until = inf
        process.not_at_exit(self._exit)
        for connection in self.link.connections():
            connection.disown()
