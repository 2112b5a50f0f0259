defmodule Brama.Admission.Recorder do
  @moduledoc false
  # Counts the outcomes of a circuit, decides when they are reported, and begins holds.
  #
  # One request for each call would overload the cluster, but a failure must reach it quickly. So
  # most outcomes wait for the *regular report*, about once a second. An outcome that can change a
  # decision causes an *early report* at once. The node says which outcomes these are. For example,
  # 500 successes in a second cause one report, and a failure after them can cause another at once.
  #
  # The cluster counts failures in a row in the order in which they arrive. In a large fleet,
  # unrelated failures would seem to come in a row, because the successes between them arrive later.
  # So there the node asks the client to *sample* a random share of its calls, such as 1 %, both
  # successes and failures. Sampled calls are reported early, and only sampled calls count for
  # failures in a row.
  #
  # A report takes milliseconds, in which a busy VM could send many more calls to a dead dependency.
  # So when its own failures are enough to open the circuit, the client reports them at once, and
  # new calls wait for the cluster's answer. This wait is the *hold*.
  #
  # For example, the policy opens the circuit after 5 failures in a row. The fifth failure of this
  # VM begins a hold. The answer comes 4 ms later. If the circuit has opened, the waiting calls are
  # rejected, and otherwise they run. If no answer comes within the acquire timeout (1 s by
  # default), a breaker in this VM opens, and decides until the answer comes.
  #
  # Two other outcomes begin a hold too, because they can change the state at once. One is the
  # outcome of a probe. The other is a failure with a `Retry-After`, if the policy obeys that.
  #
  # Terms:
  #   - circuit: each circuit has one process in this VM. The argument `circuit` is the state of
  #     that process, a `Brama.Admission.State`.
  #   - gate: the row in ETS from which callers read a circuit's decision, without a message to the
  #     circuit's process.
  #   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
  #     and when to report them.
  #   - generation: a number that the cluster raises when a circuit changes its state, and when an
  #     adaptive circuit begins to reject nearly all calls. A call belongs to the generation in
  #     which it was admitted.
  #   - totals: the circuit's statistics. An outcome that is reported with generation 0 counts only
  #     there, and cannot change the circuit's state.
  #   - epoch: `{cluster id, generation of the view, generation of the offline breaker}`. The
  #     breaker in this VM numbers its states as the cluster does. Each call remembers the epoch of
  #     its admission, so that its outcome cannot change a later state.
  #   - probe: a real call that tests whether the dependency is back, while the circuit is
  #     half-open.
  #   - offline breaker: an ordinary breaker in this VM. It decides while the cluster cannot, and
  #     while the cluster has suspended this client because only its calls fail.
  #
  # See "When to report" and "Hold" in docs/internals/protocol.md.

  alias Brama.{Log, Outcome}
  alias Brama.Admission.{Events, Gate, Load, OfflineBreaker, OfflineCalls, Outcomes}
  alias Brama.Admission.{OwnBreaker, Probes, Readiness, State, View, Window, WorkQueue}
  alias Brama.Base.{Clock, Name, Settings, Telemetry}

  defstruct [
    # The hold, or `nil`. Calls wait until the cluster has answered the outcome with the number
    # `hold.mark`.
    :hold,
    # The early report that the circuit has asked for: `nil`, `:urgent`, or `:can_wait` if the node
    # may delay it for a moment.
    :due,
    # Outcomes from before this time count in the totals only.
    :outdated,
    # The client reports at once when its calls reach the policy's failure rate. It does not do so
    # again before this time.
    :rate_reported_until,
    # The text of an error is made later, outside this process. Until then, this is the
    # `Brama.Outcome.Reason` of the last failure, and the status has the text of an earlier one.
    :unprepared,
    # A burst of equal failures that a fast path has counted. It is one outcome with a count.
    :repeats,
    # The running calls of an adaptive circuit, and its limit.
    :load,
    # The outcomes that wait for a report. They are added up in *items*, the entries of a report.
    outcomes: %Outcomes{},
    # The *own breaker* is not the offline breaker, but a model of the breaker that this VM would
    # have without Brama. It rejects no call, and only tells the offline breaker when to probe
    # again.
    own: %OwnBreaker{},
    # A recovery of the dependency that this VM has seen offline, and must still report.
    offline: %OfflineCalls{},
    # The calls of this VM in the current generation, for a policy with a rate.
    window: %{},
    # The failures in a row, for each rule of the policy that counts them: `{how many, since when,
    # how many of them were not sampled}`.
    runs: %{},
    # The share of successes that are sampled, and how many pass before the next sampled one.
    sampling: {1, 0},
    # The next success causes an early report.
    next_success: false,
    # The next report counts as a regular one, although it comes before its time.
    regular: false,
    # Outcomes are numbered. These are the numbers of the last one, and of the last one that the
    # cluster has answered. By them, a hold and a flush know when they are done.
    recorded: 0,
    answered: 0
  ]

  @type t :: %__MODULE__{}

  # The least milliseconds between two reports that the failure rate causes.
  @rate_report_gap 100

  @spec new() :: t()
  def new, do: %__MODULE__{outdated: Clock.stamp()}

  @doc "Records the failures of the fast path, and what callers have counted at the gate."
  @spec collect(State.t()) :: State.t()
  def collect(%{reports: %{repeats: %{} = repeats}} = circuit),
    do: put_in(circuit.reports.repeats, nil) |> follow_own(repeats) |> store(repeats) |> collect()

  def collect(%{gate: gate} = circuit),
    do:
      Enum.reduce(
        [:successes, :ignored, :rejected],
        circuit,
        &collect(&2, gate, &1, Gate.take(gate, &1))
      )

  defp collect(circuit, _gate, _kind, 0), do: circuit

  defp collect(circuit, gate, kind, count) do
    outcome = %Outcome{kind: kind, count: count}

    circuit
    |> note(outcome, Gate.last_success(gate))
    |> count_offline(outcome)
    |> record(outcome, gate.epoch)
  end

  @doc """
  Writes the circuit's decision into the gate. Also sets after how many successes callers must wake
  the circuit's process, because a report can then be due.
  """
  @spec publish(State.t()) :: State.t()
  def publish(%{gate: old, view: view} = circuit) do
    epoch = State.epoch(circuit)

    if epoch == old.epoch do
      admit = State.decision(circuit)

      gate = %{
        old
        | admit: admit,
          status: State.public_status(circuit, admit),
          cause: State.cause(circuit, admit),
          pause: circuit.pause,
          # For an adaptive circuit: the counters of its running calls, and whether it rejects
          # nearly all calls because the dependency is down.
          slot: Load.slot(circuit.reports.load),
          down: view.shedding[:down],
          # When a consumer of a queue should try its next call.
          readiness: Readiness.of(circuit, admit, old.readiness),
          # While a probe runs, callers must ask this process, which knows the calls inside it.
          probing: Probes.guarded?(circuit),
          options: circuit.options,
          follows: circuit.follows,
          retry_at: State.retry_at(circuit),
          # Callers reject calls by themselves until this time. The own breaker would then admit a
          # call, so this process must count the next rejection for it.
          counts_at:
            if(admit == :none and counts_rejection?(circuit), do: circuit.reports.own.probe_at)
      }

      gate = %{gate | slow_ms: view.slow_ms, every_ms: view.report["every_ms"]}
      Gate.publish(gate, old, circuit.name)
      # `view.report` has the node's instructions on what to report. Its `every_ms` is the longest
      # time between two regular reports, which the sender of the reports must know.
      if gate.every_ms != old.every_ms, do: WorkQueue.put_interval(circuit.name, gate.every_ms)

      if gate.every_ms not in [nil, old.every_ms],
        do: circuit.link.limit_report_interval(gate.every_ms)

      Gate.wake_at(gate, next_urgent_success(circuit))
      %{circuit | gate: gate}
    else
      # Each epoch has its own counter of successes. Record the rest of the old counter for the old
      # epoch, and then publish the gate with a new one.
      {count, gate} = Gate.renew(old, epoch)
      %{circuit | gate: %{gate | admit: nil}} |> collect(old, :successes, count) |> publish()
    end
  end

  defp next_urgent_success(%{reports: reports, view: %{report: report}} = circuit) do
    # An offline breaker with a failure rate must count each success at its time. With
    # `every_calls`, the node asks for a regular report after that number of calls.
    timed? = circuit.breaker && circuit.breaker.rules[:rate]
    every = report["every_calls"]

    # The smallest count of successes that can make a report due or open the breaker. An entry is
    # `nil` if it does not apply, and Elixir orders `nil` after all numbers.
    Enum.min([
      if(reports.next_success || timed?, do: 1),
      with(0 <- missing_calls(circuit), do: nil),
      if(report["share"] && !reports.due, do: elem(reports.sampling, 1) + 1),
      if(every && !reports.regular, do: max(every - Outcomes.calls(reports.outcomes), 1))
    ])
  end

  @doc "Whether the next regular report must ask the circuit."
  @spec waiting?(State.t()) :: boolean()
  def waiting?(%{reports: %{outcomes: outcomes} = reports}) do
    outcomes.items != [] or outcomes.period != nil or reports.due != nil or
      reports.answered < reports.recorded
  end

  @doc """
  Whether this failure can open the offline breaker or begin a hold. In doubt, the result is true.
  """
  @spec can_stop_calls?(State.t(), Outcome.t()) :: boolean()
  def can_stop_calls?(%{view: view, breaker: breaker} = circuit, outcome) do
    %{rule: rule} = outcome = State.classify(circuit, outcome)

    cond do
      breaker ->
        breaker.state != :open and OfflineBreaker.record(breaker, outcome).state == :open

      circuit.reports.hold || view.admit == :none ->
        false

      view.admit != :all or (view.report["retry_after"] && outcome.details[:retry_after_ms]) ->
        true

      true ->
        # `rule` is the kind of failure that the policy counts apart, such as "503", or `nil` for
        # all others. `hold_after` is how many such failures in a row begin a hold.
        {count, _, _} = Map.get(circuit.reports.runs, rule, {0, nil, nil})
        limit = View.hold_after(view, rule)
        limit != nil and max(count, circuit.status.failure_count) + 1 >= limit
    end
  end

  @doc "Records the end of one call, and tells subscribers. Returns its events for telemetry."
  @spec finish(State.t(), Outcome.t(), tuple(), integer() | nil) ::
          {[Telemetry.event()], State.t()}
  def finish(circuit, outcome, epoch, started) do
    # The policy can ignore this kind of failure, or count it under a rule of its own.
    %{kind: kind} = outcome = State.classify(circuit, outcome)
    name = Map.get(%{successes: :success, failures: :failure}, kind, :ignored)

    # A call that runs too long is counted as *slow* while it still runs. Its end adds nothing if
    # it is ignored, or if it is a probe with the cluster's permit, which is reported already.
    {events, circuit} =
      if outcome.was_slow and (kind == :ignored or outcome.permit_id != nil) do
        {[], circuit}
      else
        circuit
        |> note(outcome, System.system_time(:millisecond))
        |> note_offline(outcome, epoch, started)
        |> count_offline(outcome)
        |> record(outcome, epoch)
        |> announce(name, outcome, circuit)
      end

    {events ++ [Events.call_stop(circuit.status, name, started)], circuit}
  end

  # Updates the circuit's status. While all calls are rejected, the status keeps the reason for
  # that, and does not take that of a later failure.
  defp note(circuit, %{kind: :successes}, time),
    do: put_in(circuit.status.last_success_time, time)

  defp note(circuit, %{kind: :failures} = outcome, time) do
    circuit = put_in(circuit.status.last_failure_time, time)

    if circuit.gate.admit == :none,
      do: circuit,
      else: State.put_failure(circuit, outcome)
  end

  defp note(circuit, _outcome, _time), do: circuit

  # Remembers the last failure and the last successful probe while the cluster cannot decide
  # (`cut_off?`), so that the cluster learns of a recovery later. `offline.generation` is set while
  # that record waits for its report, and a failure in that time still belongs in it.
  defp note_offline(circuit, %{kind: :failures}, _epoch, _started) do
    if circuit.reports.offline.generation || State.cut_off?(circuit),
      do: update_in(circuit.reports.offline, &OfflineCalls.failure/1),
      else: circuit
  end

  defp note_offline(
         %{breaker: %{state: :half_open, generation: local}} = circuit,
         %{kind: :successes},
         {_, _, local},
         started
       )
       when started != nil do
    began = System.convert_time_unit(started, :native, :millisecond)

    if State.cut_off?(circuit),
      do: put_in(circuit.reports.offline.probe_began, began),
      else: circuit
  end

  defp note_offline(circuit, _outcome, _epoch, _started), do: circuit

  # Adds the successes after such a probe to that record.
  defp count_offline(%{reports: %{offline: %{probe_began: nil}}} = circuit, _outcome), do: circuit

  defp count_offline(circuit, %{kind: :successes, was_slow: false, count: count}),
    do: update_in(circuit.reports.offline, &OfflineCalls.successes(&1, count))

  defp count_offline(circuit, _outcome), do: circuit

  @doc """
  The cluster decides again. If this VM has seen calls offline of which the cluster must learn, this
  function asks for a report. A flush that is waiting then also waits for that report.
  """
  @spec online(State.t()) :: State.t()
  def online(%{reports: reports} = circuit) do
    case OfflineCalls.online(reports.offline, circuit.view) do
      # There is nothing to tell, or the view needs no news, as when the circuit is closed.
      %{generation: nil} ->
        forget_offline(circuit)

      offline ->
        reports = %{reports | offline: offline, recorded: reports.recorded + 1}
        # `parked` are waiting requests such as a flush. Each waits for the answer to the outcome
        # with the number `mark`.
        parked = Enum.map(circuit.parked, &%{&1 | mark: reports.recorded})
        request(%{circuit | reports: reports, parked: parked}, :urgent)
    end
  end

  @spec forget_offline(State.t()) :: State.t()
  def forget_offline(circuit), do: put_in(circuit.reports.offline, %OfflineCalls{})

  @doc """
  Tells subscribers of an outcome. If an outcome changes the state, they get only the event of that
  change, and no event for the outcome itself. An outcome that begins a hold may change the state.
  So its event waits until the cluster has answered.
  """
  @spec announce(State.t(), atom(), Outcome.t(), State.t()) :: {[Telemetry.event()], State.t()}
  def announce(circuit, :ignored, _outcome, _before), do: {[], circuit}

  def announce(circuit, type, outcome, before) do
    status = %{State.status(circuit) | reason: outcome.reason}
    event = fn -> Events.publish(type, status, status.state, outcome.metadata) end

    cond do
      circuit.local == :standalone and circuit.breaker.state != before.breaker.state ->
        {[], circuit}

      circuit.reports.hold && !before.reports.hold ->
        {[], put_in(circuit.reports.hold.event, event)}

      true ->
        {event.(), circuit}
    end
  end

  @doc """
  Counts an outcome for the next report and for the offline breaker. The tuple is the epoch in which
  its call was admitted.
  """
  @spec record(State.t(), Outcome.t(), tuple()) :: State.t()
  def record(circuit, outcome, {cluster_id, generation, local_generation}) do
    # The generation of a replaced cluster means nothing, so such a call counts in the totals only.
    generation = if cluster_id in [nil, circuit.cluster_id], do: generation, else: 0
    outcome = %{outcome | generation: generation, sampled: outcome.count}
    circuit = follow_own(%{circuit | active_at: Clock.now()}, outcome)

    # A *local probe* is a probe of the offline breaker.
    local_probe? =
      match?(%{state: :half_open, generation: ^local_generation}, circuit.breaker) and
        outcome.kind in [:successes, :failures]

    cond do
      circuit.local == :standalone ->
        circuit

      # The cluster has suspended this client. Its probe is reported at once, because after a failed
      # one the node says how long the client must wait for the next.
      local_probe? and circuit.local == :suspended ->
        circuit |> store(outcome) |> request(:urgent)

      local_probe? ->
        enqueue(circuit, %{outcome | generation: 0})

      true ->
        enqueue(circuit, outcome)
    end
    |> feed_breaker(outcome, local_generation)
  end

  # The offline breaker counts the calls that it has admitted in its current state. A closed one
  # also counts the calls that began before it existed.
  defp feed_breaker(%{breaker: %{} = breaker} = circuit, outcome, generation)
       when generation == breaker.generation or (generation == nil and breaker.state == :closed),
       do: State.put_breaker(circuit, record_locally(circuit, outcome))

  # The circuit has no view yet, and this call could not wait for one. Count it, so that an offline
  # breaker that takes over later begins with these failures.
  defp feed_breaker(%{breaker: nil, view: %{admit: :missing}} = circuit, %{kind: kind}, nil)
       when kind in [:successes, :failures],
       do: update_in(circuit.status.failure_count, &if(kind == :failures, do: &1 + 1, else: 0))

  defp feed_breaker(circuit, _outcome, _generation), do: circuit

  # An `inherited` breaker was not opened by its own count of failures, but for example because the
  # shared circuit was open. After a failed probe, a whole open period could be far too long. So the
  # own breaker says how long it stays open.
  defp record_locally(
         %{breaker: %{state: :half_open, inherited: true}} = circuit,
         %{kind: :failures} = outcome
       ),
       do:
         circuit.breaker
         |> OfflineBreaker.record(outcome)
         |> OfflineBreaker.open(own_period(circuit))

  defp record_locally(circuit, outcome), do: OfflineBreaker.record(circuit.breaker, outcome)

  @doc "The length of an open period that begins now, as the own breaker says."
  @spec own_period(State.t()) :: non_neg_integer() | :never
  def own_period(circuit),
    do: OwnBreaker.period(circuit.reports.own, circuit.view.offline, Clock.now())

  # Opens the own breaker, as if enough calls had failed.
  @spec open_own(State.t()) :: State.t()
  def open_own(circuit),
    do: update_in(circuit.reports.own, &OwnBreaker.open(&1, circuit.view.offline, Clock.now()))

  @doc """
  Counts a rejected call for the own breaker, unless a mode, shedding or a ramp is the cause.
  """
  @spec count_rejection(State.t()) :: State.t()
  def count_rejection(circuit) do
    # A *mode* is an operator's order to reject or admit all calls. `:share` says that only a part
    # of the calls is admitted: by an adaptive circuit (*shedding*), or just after a closing
    # (*ramp*).
    if circuit.gate.admit != :share and counts_rejection?(circuit),
      do: add_own(circuit, :rejected, 1),
      else: circuit
  end

  # A *heard* mode is one that a node has told while it was cut off from the majority.
  defp counts_rejection?(%{view: view} = circuit),
    do: view.admit != :missing and view.mode == nil and State.heard_mode(circuit) == nil

  # Counts an outcome for the own breaker, which a success resets. `:missing` says that the circuit
  # has no view, and so no rules for that model.
  defp follow_own(%{view: %{admit: :missing}} = circuit, _outcome), do: circuit
  defp follow_own(circuit, %{kind: :successes}), do: put_in(circuit.reports.own, %OwnBreaker{})

  defp follow_own(circuit, %{kind: :failures, count: count}),
    do: add_own(circuit, :failures, count)

  defp follow_own(circuit, _outcome), do: circuit

  defp add_own(%{view: view} = circuit, kind, calls),
    do:
      update_in(circuit.reports.own, &OwnBreaker.add(&1, kind, calls, view.offline, Clock.now()))

  # Stores an outcome for the next report, and begins the hold or the early report that it needs.
  defp enqueue(%{view: view} = circuit, outcome) do
    current? = outcome.generation == view.generation
    probe? = outcome.permit_id != nil or outcome.kind in [:successes, :failures]

    {circuit, outcome} =
      cond do
        # `:ask` says that the circuit is half-open, so this outcome can close or open it.
        current? and view.admit == :ask and probe? ->
          {hold(circuit), outcome}

        # The cluster's permit for a probe goes back at once, so that another call can get one.
        outcome.permit_id ->
          {request(circuit, :urgent), outcome}

        current? and view.admit == :all ->
          circuit |> watch_rate(outcome) |> sample(outcome) |> follow_run()

        true ->
          {circuit, outcome}
      end

    store(circuit, outcome)
  end

  defp store(%{reports: reports, view: view} = circuit, outcome) do
    outcomes = Outcomes.add(reports.outcomes, outcome, view, cutoff(circuit))

    if outcomes.dropped > 0 do
      Log.warning("#{Name.describe(circuit.name)} drops outcomes: too many wait for the cluster")
      circuit.link.count_dropped(outcomes.dropped)
    end

    circuit = %{
      circuit
      | reports: %{reports | outcomes: %{outcomes | dropped: 0}, recorded: reports.recorded + 1}
    }

    every = view.report["every_calls"]
    full? = every && Outcomes.calls(circuit.reports.outcomes) >= every
    if full?, do: request(put_in(circuit.reports.regular, true), :can_wait), else: circuit
  end

  # Asks for a report when the recent calls of this VM reach the policy's failure rate. It must be a
  # regular one, because the cluster computes rates only from those. `view.offline` has the policy's
  # rules in the form that this VM can check.
  defp watch_rate(
         %{view: %{report: %{"rates" => true}, offline: %{rate: rate} = rules}} = circuit,
         outcome
       )
       when rate != nil and outcome.kind in [:successes, :failures] do
    circuit =
      update_in(circuit.reports.window, &Window.add(&1, rules, outcome.kind, outcome.count))

    if missing_calls(circuit) == 0 and Clock.left(circuit.reports.rate_reported_until) in [nil, 0] do
      until = Clock.deadline(@rate_report_gap)

      request(
        %{circuit | reports: %{circuit.reports | regular: true, rate_reported_until: until}},
        :urgent
      )
    else
      circuit
    end
  end

  defp watch_rate(circuit, _outcome), do: circuit

  # A failure rate needs a minimum of calls, so even successes can complete it. This is how many
  # more successes would do so: 0 if the rate is reached now, and `nil` if only failures can reach
  # it.
  defp missing_calls(%{view: %{offline: rules}} = circuit),
    do: rules[:rate] && Window.missing_calls(circuit.reports.window, rules)

  defp sample(%{view: %{report: %{"share" => share}}} = circuit, outcome)
       when share != nil and outcome.kind in [:successes, :failures] do
    circuit = draw(circuit)
    {share, gap} = circuit.reports.sampling
    # The node can want failures to be sampled `failure_factor` times as often as successes.
    factor = max(circuit.view.report["failure_factor"] || 1, 1)

    {sampled, gap} =
      case outcome.kind do
        :successes -> samples(outcome.count, gap, share, 0)
        :failures -> {if(:rand.uniform() < share * factor, do: 1, else: 0), gap}
      end

    circuit = put_in(circuit.reports.sampling, {share, gap})

    {if(sampled > 0, do: request(circuit, :can_wait), else: circuit),
     %{outcome | sampled: sampled}}
  end

  defp sample(circuit, outcome), do: {circuit, outcome}

  # Applies the node's share, up to the maximum for this client. A changed share needs a new gap.
  defp draw(%{reports: %{sampling: {old, _}}} = circuit) do
    share = min(circuit.view.report["share"] || 1, circuit.link.max_share())
    if share == old, do: circuit, else: put_in(circuit.reports.sampling, {share, gap(share)})
  end

  # Successes arrive as counts, so no random number is drawn for each of them. Instead, `gap` is a
  # random number of successes that pass before the next sampled one.
  defp samples(calls, gap, _share, sampled) when calls <= gap, do: {sampled, gap - calls}

  defp samples(calls, gap, share, sampled),
    do: samples(calls - gap - 1, gap(share), share, sampled + 1)

  defp gap(share) when share >= 1, do: 0
  defp gap(share), do: trunc(:math.log(:rand.uniform_real()) / :math.log(1 - max(share, 1.0e-12)))

  # Counts consecutive failures, and begins the hold or the early report that the view asks for.
  defp follow_run({%{reports: reports} = circuit, %{kind: :successes} = outcome}) do
    circuit = %{circuit | reports: %{reports | runs: %{}, next_success: false}}
    {urgent_if(put_in(circuit.status.failure_count, 0), reports.next_success), outcome}
  end

  defp follow_run(
         {%{reports: reports, view: %{report: report} = view} = circuit,
          %{kind: :failures} = outcome}
       ) do
    {count, since, unsampled} = Map.get(reports.runs, outcome.rule, {0, Clock.now(), 0})

    runs =
      Map.put(reports.runs, outcome.rule, {count + 1, since, unsampled + 1 - outcome.sampled})

    exact? = report["failures"] == true and report["share"] == nil

    circuit = %{
      circuit
      | reports: %{reports | runs: runs, next_success: reports.next_success or exact?}
    }

    circuit = update_in(circuit.status.failure_count, &(&1 + 1))
    limit = View.hold_after(view, outcome.rule)
    # `exact?` says that all failures are reported and none is left out by sampling. The cluster's
    # count of failures in a row is then valid here too. It can be higher than that of this VM, for
    # example after `Brama.close_circuit!/2`.
    known = if exact? and view.classes == %{}, do: circuit.status.failure_count, else: 0

    cond do
      limit && !reports.hold && max(count + 1, known) >= limit ->
        # The cluster counts only sampled failures as failures in a row. But if these failures came
        # on average at most `burst_ms` apart, they are no coincidence. All then count as sampled.
        burst? = count + 1 == limit and Clock.now() - since <= limit * (report["burst_ms"] || 0)
        circuit = if count + 1 >= limit, do: open_own(circuit), else: circuit
        {hold(circuit), if(burst?, do: %{outcome | sampled: unsampled + 1}, else: outcome)}

      report["retry_after"] && outcome.details[:retry_after_ms] ->
        {hold(circuit), outcome}

      true ->
        {urgent_if(circuit, report["failures"]), outcome}
    end
  end

  defp follow_run({circuit, outcome}),
    do: {urgent_if(circuit, outcome.kind == :slow and circuit.view.report["slow_calls"]), outcome}

  defp urgent_if(circuit, urgent?), do: if(urgent?, do: request(circuit, :urgent), else: circuit)

  defp hold(circuit) do
    %{on_unreachable: setting, acquire_timeout: timeout} = Settings.get()
    # The outcome that begins the hold is stored next.
    hold = %{mark: circuit.reports.recorded + 1, until: Clock.deadline(timeout), event: nil}

    # No new hold begins if the offline breaker or an operator's order decides, or if a hold exists.
    # Nor does one if the client is set to allow all calls without the cluster.
    needless? = circuit.breaker || circuit.reports.hold || circuit.view.mode || setting == :allow
    request(if(needless?, do: circuit, else: put_in(circuit.reports.hold, hold)), :urgent)
  end

  @spec end_hold(State.t()) :: State.t()
  def end_hold(circuit), do: %{circuit | reports: %{circuit.reports | hold: nil, runs: %{}}}

  @doc "Forgets the calls of the last generation."
  @spec restart(State.t()) :: State.t()
  def restart(%{reports: reports} = circuit) do
    own = if circuit.view.admit == :all, do: %OwnBreaker{}, else: reports.own
    end_hold(%{circuit | reports: %{reports | window: %{}, rate_reported_until: nil, own: own}})
  end

  @doc "Drops the outcomes that wait, and counts them."
  @spec give_up(State.t()) :: {non_neg_integer(), State.t()}
  def give_up(%{reports: reports} = circuit),
    do: {Outcomes.count(reports.outcomes.items), put_in(circuit.reports.outcomes, %Outcomes{})}

  @doc """
  Applies what a view from the node's stream asks for: an early report of the next success, and the
  share of calls to sample.
  """
  @spec obey_stream(State.t()) :: State.t()
  def obey_stream(circuit) do
    # A *stream* is a connection on which a node sends each change of a circuit at once.
    asked? = circuit.view.report["next_success"] == true
    draw(update_in(circuit.reports.next_success, &(&1 or asked?)))
  end

  @doc "Lets all outcomes so far count in the totals only, as after a recovery."
  @spec outdate(State.t()) :: State.t()
  def outdate(circuit), do: put_in(circuit.reports.outdated, Clock.stamp())

  @doc "Items that began before this time are too old to open the circuit."
  @spec cutoff(State.t()) :: Outcomes.stamp()
  def cutoff(circuit) do
    # An item is too old once it has left the window of the failure rate, and has also waited for
    # longer than two regular reports are apart.
    age = max(circuit.view.offline[:window] || 10_000, 2 * circuit.link.report_interval())
    max(circuit.reports.outdated, {Clock.now() - age, 0})
  end

  @doc "Asks the session for an early report."
  @spec request(State.t(), :can_wait | :urgent) :: State.t()
  def request(%{reports: %{due: due}} = circuit, urgency) do
    # The *session* is the part of the client that talks to the cluster, and `link` reaches it.
    urgent? = urgency == :urgent
    if due == nil or (urgent? and due != :urgent), do: circuit.link.report_due(urgent?)
    if due == :urgent, do: circuit, else: put_in(circuit.reports.due, urgency)
  end

  # Asks for a regular report now, if anything waits. `period` has the calls since the last regular
  # report, from which the cluster computes rates.
  @spec flush(State.t()) :: State.t()
  def flush(%{reports: %{outcomes: outcomes} = reports} = circuit) do
    if outcomes.items != [] || (outcomes.period && circuit.view.report["rates"]),
      do:
        request(
          %{circuit | reports: %{reports | regular: true, recorded: reports.recorded + 1}},
          :urgent
        ),
      else: circuit
  end

  @doc "Removes the circuit's part of the next report. That is `nil` if there is nothing to send."
  @spec take(State.t(), boolean()) :: {map() | nil, State.t()}
  def take(%{reports: reports} = circuit, regular?) do
    {items, outcomes} =
      Outcomes.take(reports.outcomes, circuit.view, regular? or reports.regular, cutoff(circuit))

    share = min(circuit.view.report["share"] || 0, circuit.link.max_share())
    {seen_offline, offline} = OfflineCalls.take(reports.offline)
    # For an adaptive circuit, each item also says how many calls run, and how long they take.
    {items, load} = Load.state(reports.load, seen_offline ++ items, share)

    part =
      if reports.due || items != [] || reports.answered < reports.recorded do
        # `wanted` asks the node for the circuit's view, and registers the circuit if that is
        # needed.
        wanted = State.wanted(circuit, :sync)

        part = %{
          pid: self(),
          wanted: wanted,
          items: items,
          mark: reports.recorded,
          due: reports.due
        }

        # `declares?` says that the part has a registration which the cluster has not yet answered.
        Map.put(part, :declares?, wanted.register != nil and not circuit.registration.answered)
      end

    reports = %{
      reports
      | outcomes: outcomes,
        offline: offline,
        load: load,
        due: nil,
        regular: false
    }

    {part, %{circuit | reports: reports}}
  end

  @doc """
  The cluster has answered the outcomes up to the number `mark`. `count` is its count of failures in
  a row after them.
  """
  @spec answered(State.t(), non_neg_integer(), non_neg_integer() | nil) :: State.t()
  def answered(%{reports: %{hold: hold} = reports} = circuit, mark, count) do
    # Take the cluster's count only if this VM has had no further outcome since that report.
    count = (mark == reports.recorded && count) || circuit.status.failure_count

    circuit = %{
      circuit
      | reports: %{reports | answered: mark},
        status: %{circuit.status | failure_count: count}
    }

    if hold && mark >= hold.mark do
      if hold.event, do: Telemetry.defer(hold.event.())
      circuit = end_hold(circuit)
      # If the answer was late, the offline breaker has taken over. The view now decides again.
      if circuit.local == :hold, do: State.follow_view(circuit), else: circuit
    else
      circuit
    end
  end
end
