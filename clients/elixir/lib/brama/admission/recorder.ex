defmodule Brama.Admission.Recorder do
  @moduledoc false
  # Takes the outcome of a finished call, and routes it to the modules in `recorder/`:
  #
  #   - `RateAlarm`, `Sampler` and `ConsecutiveFailures` decide whether it must be reported early.
  #   - `ReportBuffer` keeps it until the next report.
  #   - `OfflineRecorder` applies it to the offline breaker.
  #
  # They share this struct, which is `circuit.reports`. See "When to report" in
  # docs/internals/protocol.md.

  alias Brama.Outcome
  alias Brama.Admission.{ClassRules, Events, Gate, Outcomes, Reasons, ShadowBreaker}
  alias Brama.Admission.{State, Streams, Unanswered}
  alias Brama.Admission.Recorder.{ConsecutiveFailures, OfflineRecorder, RateAlarm, ReportBuffer}
  alias Brama.Admission.Recorder.{Repeats, Sampler}
  alias Brama.Base.{Clock, Telemetry}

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
    # The counter with which callers count repeated failures, for `Repeats.close/1`.
    :repeats,
    :load,
    outcomes: %Outcomes{},
    shadow_breaker: %ShadowBreaker{},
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

  @spec new() :: t()
  def new, do: %__MODULE__{outdated: Clock.stamp()}

  @doc "Records what callers have counted. They count no repeated failure after a success."
  @spec collect(State.t()) :: State.t()
  def collect(%{reports: %{repeats: {_, _, _} = repeats}, gate: gate} = circuit) do
    {outcome, time} = Repeats.close(repeats)

    put_in(circuit.reports.repeats, nil)
    |> add(classify(circuit, outcome), time, gate.epoch)
    |> collect()
  end

  def collect(%{gate: gate} = circuit) do
    for kind <- [:successes, :ignored, :rejected], reduce: circuit do
      circuit -> collect(circuit, gate, kind, Gate.take(gate, kind))
    end
  end

  @doc "Records `count` outcomes of one kind that callers have counted at `gate`."
  @spec collect(State.t(), Gate.t(), atom(), non_neg_integer()) :: State.t()
  def collect(circuit, _gate, _kind, 0), do: circuit

  def collect(circuit, gate, kind, count),
    do: add(circuit, %Outcome{kind: kind, count: count}, Gate.last_success(gate), gate.epoch)

  defp add(circuit, %{count: 0}, _time, _epoch), do: circuit

  defp add(circuit, outcome, time, epoch) do
    update_in(circuit.reports.unanswered, &Unanswered.note(&1, outcome))
    |> note(outcome, time)
    |> record(outcome, epoch)
  end

  @doc "Records the end of one call, and tells subscribers. Returns its events for telemetry."
  @spec finish(State.t(), Outcome.t(), tuple(), integer() | nil) ::
          {[Telemetry.event()], State.t()}
  def finish(circuit, outcome, epoch, started) do
    circuit = update_in(circuit.reports.unanswered, &Unanswered.note(&1, outcome))
    %{kind: kind} = outcome = classify(circuit, outcome)

    name =
      Map.get(%{successes: :success, completed: :success, failures: :failure}, kind, :ignored)

    # A slow call is counted already. So is the probe of its permit.
    {events, circuit} =
      if outcome.was_slow and (kind == :ignored or outcome.permit_id != nil) do
        {[], circuit}
      else
        circuit
        |> note(outcome, System.system_time(:millisecond))
        |> record(outcome, epoch)
        |> announce(name, outcome, circuit)
      end

    {events ++ [Events.call_stop(circuit.status, name, started)], circuit}
  end

  # Applies the rules for classes, and gives the reason its place in the order of failures.
  defp classify(circuit, outcome) do
    reason = outcome.reason && %{outcome.reason | id: System.unique_integer([:monotonic])}
    ClassRules.classify(circuit, %{outcome | reason: reason})
  end

  # While all calls are rejected, the status keeps the reason for that.
  defp note(circuit, %{kind: :successes}, time),
    do: put_in(circuit.status.last_success_time, time)

  defp note(circuit, %{kind: :failures} = outcome, time) do
    circuit = put_in(circuit.status.last_failure_time, time)

    if circuit.gate.admit == :none,
      do: circuit,
      else: Reasons.put_failure(circuit, outcome.reason)
  end

  defp note(circuit, _outcome, _time), do: circuit

  # Tells subscribers of an outcome, unless it changes the state, which has its own event. So the
  # event of an outcome that begins a hold waits for the cluster's answer.
  defp announce(circuit, :ignored, _outcome, _before), do: {[], circuit}
  defp announce(circuit, _type, %{first_item: true}, _before), do: {[], circuit}

  defp announce(circuit, type, outcome, before) do
    status = %{State.status(circuit) | reason: outcome.reason && outcome.reason.term}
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
  def record(circuit, outcome, {cluster_id, generation, local_generation} = epoch) do
    # The generation of a replaced cluster means nothing, so such a call counts in the totals only.
    generation = if cluster_id in [nil, circuit.cluster_id], do: generation, else: 0
    outcome = %{outcome | generation: generation, sampled: outcome.count}
    circuit = OfflineRecorder.feed_shadow(%{circuit | active_at: Clock.now()}, outcome)
    circuit = Streams.note(circuit, outcome, epoch)

    local_probe? =
      match?(%{state: :half_open, generation: ^local_generation}, circuit.breaker) and
        outcome.kind in [:successes, :failures]

    cond do
      circuit.local == :standalone ->
        circuit

      # After a failed probe, the node says how long the suspended client waits for the next.
      local_probe? and circuit.local == :suspended ->
        circuit |> ReportBuffer.store(outcome) |> ReportBuffer.request(:urgent)

      local_probe? ->
        enqueue(circuit, %{outcome | generation: 0})

      true ->
        enqueue(circuit, outcome)
    end
    |> OfflineRecorder.feed_breaker(outcome, local_generation)
  end

  # Stores an outcome for the next report, and begins the hold or the early report that it needs.
  defp enqueue(%{view: view} = circuit, outcome) do
    current? = outcome.generation == view.generation
    probe? = outcome.permit_id != nil or outcome.kind in [:successes, :failures]

    {circuit, outcome} =
      cond do
        current? and view.admit == :ask and probe? ->
          {ConsecutiveFailures.hold(circuit), outcome}

        # The cluster's permit for a probe goes back at once, so that another call can get one.
        outcome.permit_id ->
          {ReportBuffer.request(circuit, :urgent), outcome}

        current? and view.admit == :all ->
          circuit
          |> RateAlarm.count(outcome)
          |> Sampler.sample(outcome)
          |> ConsecutiveFailures.count()

        true ->
          {circuit, outcome}
      end

    ReportBuffer.store(circuit, outcome)
  end

  @doc "Forgets the calls of the last generation."
  @spec restart(State.t()) :: State.t()
  def restart(%{reports: reports} = circuit) do
    shadow = if circuit.view.admit == :all, do: %ShadowBreaker{}, else: reports.shadow_breaker

    ConsecutiveFailures.end_hold(%{
      circuit
      | reports: %{reports | window: %{}, rate_reported_until: nil, shadow_breaker: shadow}
    })
  end

  @doc "Applies what only a stream can ask for: the next success, and the share to sample."
  @spec obey_stream(State.t()) :: State.t()
  def obey_stream(circuit) do
    asked? = circuit.view.report["next_success"] == true
    Sampler.update_share(update_in(circuit.reports.next_success, &(&1 or asked?)))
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
      circuit = ConsecutiveFailures.end_hold(circuit)
      # If the answer was late, the offline breaker has taken over. The view now decides again.
      if circuit.local == :hold, do: State.follow_view(circuit), else: circuit
    else
      circuit
    end
  end
end
