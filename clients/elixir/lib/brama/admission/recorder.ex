defmodule Brama.Admission.Recorder do
  @moduledoc false
  # Counts the outcomes of a circuit, decides when they are reported, and begins holds. See "When to
  # report" and "Sampling" and "Hold" in docs/internals/mechanisms.md.
  #
  # The outcome of a probe also begins a hold, and so does a `Retry-After` that the policy obeys.

  alias Brama.{Log, Outcome}
  alias Brama.Admission.{Events, Gate, Load, OfflineBreaker, OfflineCalls, Outcomes}
  alias Brama.Admission.{ShadowBreaker, Probes, Readiness, State, Unanswered, View, Window}
  alias Brama.Admission.WorkQueue
  alias Brama.Base.{Clock, Name, Settings, Telemetry}

  defstruct [
    # Calls wait until the cluster has answered the outcome with the number `hold.mark`.
    :hold,
    # The early report that the circuit has asked for: `nil`, `:urgent` or `:can_wait`.
    :due,
    # Outcomes from before this time count in the totals only.
    :outdated,
    # Until this time, the own rate causes no further report.
    :rate_reported_until,
    # The `Brama.Outcome.Reason` of the last failure, until its text is made outside this process.
    :unprepared,
    :repeats,
    :load,
    outcomes: %Outcomes{},
    shadow_breaker: %ShadowBreaker{},
    offline: %OfflineCalls{},
    unanswered: %Unanswered{},
    # The calls of this VM in the current generation, for a policy with a rate.
    window: %{},
    # For each rule: `{failures in a row, since when, how many of them were not sampled}`.
    runs: %{},
    # The share of successes that are sampled, and how many pass before the next sampled one.
    sampling: {1, 0},
    # The next success causes an early report.
    next_success: false,
    # The next report counts as a regular one, although it comes before its time.
    regular: false,
    # The numbers of the last outcome, and of the last answered one, for a hold and a flush.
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
    do:
      put_in(circuit.reports.repeats, nil)
      |> follow_shadow(repeats)
      |> store(repeats)
      |> collect()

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

    update_in(circuit.reports.unanswered, &Unanswered.note(&1, outcome))
    |> note(outcome, Gate.last_success(gate))
    |> count_offline(outcome)
    |> record(outcome, gate.epoch)
  end

  @doc "Writes the decision into the gate, and after how many successes a report can be due."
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
          slot: Load.slot(circuit.reports.load),
          down: view.shedding[:down],
          readiness: Readiness.of(circuit, admit, old.readiness),
          probing: Probes.guarded?(circuit),
          throttled: State.throttles?(circuit),
          options: circuit.options,
          follows: circuit.follows,
          status_rules: State.status_rules(circuit),
          retry_at: State.retry_at(circuit),
          counts_at:
            if(admit == :none and counts_rejection?(circuit),
              do: circuit.reports.shadow_breaker.probe_at
            )
      }

      gate = %{gate | slow_ms: view.slow_ms, every_ms: view.report["every_ms"]}
      Gate.publish(gate, old, circuit.name)
      if gate.every_ms != old.every_ms, do: WorkQueue.put_interval(circuit.name, gate.every_ms)

      if gate.every_ms not in [nil, old.every_ms],
        do: circuit.link.limit_report_interval(gate.every_ms)

      Gate.wake_at(gate, next_urgent_success(circuit))
      %{circuit | gate: gate}
    else
      # The rest of the old counter belongs to the old epoch.
      {count, gate} = Gate.renew(old, epoch)
      %{circuit | gate: %{gate | admit: nil}} |> collect(old, :successes, count) |> publish()
    end
  end

  defp next_urgent_success(%{reports: reports, view: %{report: report}} = circuit) do
    # An offline breaker with a failure rate must count each success at its time.
    timed? = circuit.breaker && circuit.breaker.rules[:rate]
    every = report["every_calls"]

    # An entry is `nil` if it does not apply, and Elixir orders `nil` after all numbers.
    Enum.min([
      if(reports.next_success || timed?, do: 1),
      with(0 <- missing_calls(circuit), do: nil),
      if(report["share"] && !reports.due, do: elem(reports.sampling, 1) + 1),
      if(every && !reports.regular, do: max(every - Outcomes.calls(reports.outcomes), 1))
    ])
  end

  @doc "Whether the next regular report must ask the circuit."
  @spec waiting?(State.t()) :: boolean()
  def waiting?(%{reports: %{outcomes: outcomes} = reports} = circuit) do
    outcomes.items != [] or outcomes.period != nil or reports.due != nil or
      reports.answered < reports.recorded or
      Unanswered.waiting?(reports.unanswered, running(circuit))
  end

  # The gate counts the calls of `Brama.call/3`. An exact number of the others would cost too much
  # for each message, so only a report asks for it.
  defp running(circuit), do: Gate.running(circuit.gate) + map_size(circuit.running.calls)

  defp take_unanswered(%{running: %{calls: calls}} = circuit) do
    acquired = Enum.count(calls, fn {_monitor, call} -> call.request.via == :acquire end)
    Unanswered.take(circuit.reports.unanswered, Gate.running(circuit.gate) + acquired)
  end

  @doc "Whether this failure can open the offline breaker or begin a hold. In doubt, it can."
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
        {count, _, _} = Map.get(circuit.reports.runs, rule, {0, nil, nil})
        limit = View.hold_after(view, rule)
        limit != nil and max(count, circuit.status.failure_count) + 1 >= limit
    end
  end

  @doc "Records the end of one call, and tells subscribers. Returns its events for telemetry."
  @spec finish(State.t(), Outcome.t(), tuple(), integer() | nil) ::
          {[Telemetry.event()], State.t()}
  def finish(circuit, outcome, epoch, started) do
    circuit = update_in(circuit.reports.unanswered, &Unanswered.note(&1, outcome))
    %{kind: kind} = outcome = State.classify(circuit, outcome)
    name = Map.get(%{successes: :success, failures: :failure}, kind, :ignored)

    # A slow call is counted already. So is the probe of its permit.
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

  # While all calls are rejected, the status keeps the reason for that.
  defp note(circuit, %{kind: :successes}, time),
    do: put_in(circuit.status.last_success_time, time)

  defp note(circuit, %{kind: :failures} = outcome, time) do
    circuit = put_in(circuit.status.last_failure_time, time)

    if circuit.gate.admit == :none,
      do: circuit,
      else: State.put_failure(circuit, outcome)
  end

  defp note(circuit, _outcome, _time), do: circuit

  # `offline.generation` is set while the item is due, and a failure then still belongs in it.
  defp note_offline(circuit, %{kind: :failures, wrong: false}, _epoch, _started) do
    if circuit.reports.offline.generation || State.cut_off?(circuit),
      do: update_in(circuit.reports.offline, &OfflineCalls.failure/1),
      else: circuit
  end

  defp note_offline(
         %{breaker: %{state: :half_open, generation: local}} = circuit,
         %{kind: kind},
         {_, _, local},
         started
       )
       when kind in [:successes, :failures] and started != nil do
    began = System.convert_time_unit(started, :native, :millisecond)

    if State.cut_off?(circuit),
      do: put_in(circuit.reports.offline.probe_began, began),
      else: circuit
  end

  defp note_offline(circuit, _outcome, _epoch, _started), do: circuit

  defp count_offline(%{reports: %{offline: %{probe_began: nil}}} = circuit, _outcome), do: circuit

  defp count_offline(circuit, %{kind: :successes, was_slow: false, count: count}),
    do: update_in(circuit.reports.offline, &OfflineCalls.successes(&1, count))

  defp count_offline(circuit, _outcome), do: circuit

  @doc "The cluster decides again. Reports the offline probes, also for a flush that waits."
  @spec online(State.t()) :: State.t()
  def online(%{reports: reports} = circuit) do
    case OfflineCalls.online(reports.offline, circuit.view) do
      %{generation: nil} ->
        forget_offline(circuit)

      offline ->
        reports = %{reports | offline: offline, recorded: reports.recorded + 1}
        parked = Enum.map(circuit.parked, &%{&1 | mark: reports.recorded})
        request(%{circuit | reports: reports, parked: parked}, :urgent)
    end
  end

  @spec forget_offline(State.t()) :: State.t()
  def forget_offline(circuit), do: put_in(circuit.reports.offline, %OfflineCalls{})

  @doc """
  Tells subscribers of an outcome, unless it changes the state, which has its own event. So the
  event of an outcome that begins a hold waits for the cluster's answer.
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

  @doc "Counts an outcome of the given epoch for the next report and for the offline breaker."
  @spec record(State.t(), Outcome.t(), tuple()) :: State.t()
  def record(circuit, outcome, {cluster_id, generation, local_generation}) do
    # The generation of a replaced cluster means nothing, so such a call counts in the totals only.
    generation = if cluster_id in [nil, circuit.cluster_id], do: generation, else: 0
    outcome = %{outcome | generation: generation, sampled: outcome.count}
    circuit = follow_shadow(%{circuit | active_at: Clock.now()}, outcome)

    local_probe? =
      match?(%{state: :half_open, generation: ^local_generation}, circuit.breaker) and
        outcome.kind in [:successes, :failures]

    cond do
      circuit.local == :standalone ->
        circuit

      # After a failed probe, the node says how long the suspended client waits for the next.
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
  defp feed_breaker(
         %{breaker: nil, view: %{admit: :missing}} = circuit,
         %{kind: kind, wrong: false},
         nil
       )
       when kind in [:successes, :failures],
       do: update_in(circuit.status.failure_count, &if(kind == :failures, do: &1 + 1, else: 0))

  defp feed_breaker(circuit, _outcome, _generation), do: circuit

  defp record_locally(
         %{breaker: %{state: :half_open, inherited: true}} = circuit,
         %{kind: :failures, wrong: false} = outcome
       ),
       do:
         circuit.breaker
         |> OfflineBreaker.record(outcome)
         |> OfflineBreaker.open(shadow_period(circuit))

  defp record_locally(circuit, outcome), do: OfflineBreaker.record(circuit.breaker, outcome)

  @doc "The length of an open period that begins now, as the shadow breaker says."
  @spec shadow_period(State.t()) :: non_neg_integer() | :never
  def shadow_period(circuit),
    do: ShadowBreaker.period(circuit.reports.shadow_breaker, circuit.view.offline, Clock.now())

  @spec open_shadow(State.t()) :: State.t()
  def open_shadow(circuit),
    do:
      update_in(
        circuit.reports.shadow_breaker,
        &ShadowBreaker.open(&1, circuit.view.offline, Clock.now())
      )

  @doc "Counts a rejected call for the shadow breaker, unless a mode, shedding or a ramp is the cause."
  @spec count_rejection(State.t()) :: State.t()
  def count_rejection(circuit) do
    if circuit.gate.admit != :share and counts_rejection?(circuit),
      do: add_shadow(circuit, :rejected, 1),
      else: circuit
  end

  defp counts_rejection?(%{view: view} = circuit),
    do: view.admit != :missing and view.mode == nil and State.last_known_mode(circuit) == nil

  # Without a view, the shadow breaker has no rules.
  defp follow_shadow(%{view: %{admit: :missing}} = circuit, _outcome), do: circuit

  defp follow_shadow(circuit, %{kind: :successes}),
    do: put_in(circuit.reports.shadow_breaker, %ShadowBreaker{})

  defp follow_shadow(circuit, %{kind: :failures, wrong: false, count: count}),
    do: add_shadow(circuit, :failures, count)

  defp follow_shadow(circuit, _outcome), do: circuit

  defp add_shadow(%{view: view} = circuit, kind, calls),
    do:
      update_in(
        circuit.reports.shadow_breaker,
        &ShadowBreaker.add(&1, kind, calls, view.offline, Clock.now())
      )

  # Stores an outcome for the next report, and begins the hold or the early report that it needs.
  defp enqueue(%{view: view} = circuit, outcome) do
    current? = outcome.generation == view.generation
    probe? = outcome.permit_id != nil or outcome.kind in [:successes, :failures]

    {circuit, outcome} =
      cond do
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

  # The own rate causes a regular report, because only those count for rates.
  defp watch_rate(
         %{view: %{report: %{"rates" => true}, offline: %{rate: rate} = rules}} = circuit,
         outcome
       )
       when rate != nil and outcome.kind in [:successes, :failures] and not outcome.wrong do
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

  defp missing_calls(%{view: %{offline: rules}} = circuit),
    do: rules[:rate] && Window.missing_calls(circuit.reports.window, rules)

  defp sample(%{view: %{report: %{"share" => share}}} = circuit, outcome)
       when share != nil and outcome.kind in [:successes, :failures] do
    circuit = draw(circuit)
    {share, gap} = circuit.reports.sampling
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
         {%{reports: reports, view: %{report: report}} = circuit, %{wrong: true} = outcome}
       )
       when outcome.kind == :failures do
    exact? = report["failures"] == true and report["share"] == nil
    circuit = put_in(circuit.reports.next_success, reports.next_success or exact?)
    {urgent_if(circuit, report["failures"]), outcome}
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
        # Failures that come this fast are no coincidence, so all count as sampled.
        burst? = count + 1 == limit and Clock.now() - since <= limit * (report["burst_ms"] || 0)
        circuit = if count + 1 >= limit, do: open_shadow(circuit), else: circuit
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

    needless? = circuit.breaker || circuit.reports.hold || circuit.view.mode || setting == :allow
    request(if(needless?, do: circuit, else: put_in(circuit.reports.hold, hold)), :urgent)
  end

  @spec end_hold(State.t()) :: State.t()
  def end_hold(circuit), do: %{circuit | reports: %{circuit.reports | hold: nil, runs: %{}}}

  @doc "Forgets the calls of the last generation."
  @spec restart(State.t()) :: State.t()
  def restart(%{reports: reports} = circuit) do
    shadow = if circuit.view.admit == :all, do: %ShadowBreaker{}, else: reports.shadow_breaker

    end_hold(%{
      circuit
      | reports: %{reports | window: %{}, rate_reported_until: nil, shadow_breaker: shadow}
    })
  end

  @doc "Drops the outcomes that wait, and counts them."
  @spec give_up(State.t()) :: {non_neg_integer(), State.t()}
  def give_up(%{reports: reports} = circuit),
    do: {Outcomes.count(reports.outcomes.items), put_in(circuit.reports.outcomes, %Outcomes{})}

  @doc "Applies what only a stream can ask for: the next success, and the share to sample."
  @spec obey_stream(State.t()) :: State.t()
  def obey_stream(circuit) do
    asked? = circuit.view.report["next_success"] == true
    draw(update_in(circuit.reports.next_success, &(&1 or asked?)))
  end

  @doc "Lets all outcomes so far count in the totals only, as after a recovery."
  @spec outdate(State.t()) :: State.t()
  def outdate(circuit), do: put_in(circuit.reports.outdated, Clock.stamp())

  @doc "Items that began before this time are too old to open the circuit."
  @spec cutoff(State.t()) :: Outcomes.stamp()
  def cutoff(circuit) do
    age = max(circuit.view.offline[:window] || 10_000, 2 * circuit.link.report_interval())
    max(circuit.reports.outdated, {Clock.now() - age, 0})
  end

  @doc "Asks the session for an early report."
  @spec request(State.t(), :can_wait | :urgent) :: State.t()
  def request(%{reports: %{due: due}} = circuit, urgency) do
    urgent? = urgency == :urgent
    if due == nil or (urgent? and due != :urgent), do: circuit.link.report_due(urgent?)
    if due == :urgent, do: circuit, else: put_in(circuit.reports.due, urgency)
  end

  # Asks for a regular report now, if anything waits.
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
    {items, load} = Load.state(reports.load, seen_offline ++ items, share)

    {silence, unanswered} =
      if regular?, do: take_unanswered(circuit), else: {[], reports.unanswered}

    items = items ++ silence

    part =
      if reports.due || items != [] || reports.answered < reports.recorded do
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
        unanswered: unanswered,
        load: load,
        due: nil,
        regular: false
    }

    {part, %{circuit | reports: reports}}
  end

  @doc "The cluster has answered the outcomes up to `mark`, and has `count` failures in a row."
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
