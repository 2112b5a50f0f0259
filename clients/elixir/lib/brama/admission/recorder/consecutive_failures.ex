defmodule Brama.Admission.Recorder.ConsecutiveFailures do
  @moduledoc false
  # Counts this VM's consecutive failures, and decides when they need an urgent report or a hold.
  #
  # Only the cluster opens a circuit, and that takes a round trip. So once this VM's failures alone
  # are enough to open it, new calls wait for the cluster's answer: that is a hold. The outcome of a
  # probe also begins one, and so does a `Retry-After` that the policy obeys. See "Hold" in
  # docs/internals/protocol.md.

  alias Brama.Outcome
  alias Brama.Admission.{ClassRules, OfflineBreaker, State, View}
  alias Brama.Admission.Recorder.{OfflineRecorder, ReportBuffer}
  alias Brama.Base.{Clock, Settings}

  @doc "Counts an outcome, and begins the hold or the early report that the view asks for."
  @spec count({State.t(), Outcome.t()}) :: {State.t(), Outcome.t()}
  def count({%{reports: reports} = circuit, %{kind: :successes} = outcome}) do
    circuit = %{circuit | reports: %{reports | runs: %{}, next_success: false}}
    {urgent_if(put_in(circuit.status.failure_count, 0), reports.next_success), outcome}
  end

  def count(
        {%{reports: reports, view: %{report: report}} = circuit, %{client_error?: true} = outcome}
      )
      when outcome.kind == :failures do
    exact? = report["failures"] == true and report["share"] == nil
    circuit = put_in(circuit.reports.next_success, reports.next_success or exact?)
    {urgent_if(circuit, report["failures"]), outcome}
  end

  def count(
        {%{reports: reports, view: %{report: report} = view} = circuit,
         %{kind: :failures} = outcome}
      ) do
    {count, since, unsampled} = reports.runs[outcome.rule] || {0, Clock.now(), 0}
    {count, unsampled} = {count + outcome.count, unsampled + outcome.count}
    runs = Map.put(reports.runs, outcome.rule, {count, since, unsampled - outcome.sampled})
    exact? = report["failures"] == true and report["share"] == nil

    circuit = %{
      circuit
      | reports: %{reports | runs: runs, next_success: reports.next_success or exact?}
    }

    circuit = update_in(circuit.status.failure_count, &(&1 + outcome.count))
    limit = View.hold_after(view, outcome.rule)
    # `exact?` says that all failures are reported and none is left out by sampling. The cluster's
    # count of failures in a row is then valid here too. It can be higher than that of this VM, for
    # example after `Brama.close_circuit!/2`.
    known = if exact? and view.classes == %{}, do: circuit.status.failure_count, else: 0

    cond do
      limit && !reports.hold && max(count, known) >= limit ->
        # Failures that come this fast are no coincidence, so all count as sampled.
        burst? = count == limit and Clock.now() - since <= limit * (report["burst_ms"] || 0)
        circuit = if count >= limit, do: OfflineRecorder.open_shadow(circuit), else: circuit
        {hold(circuit), if(burst?, do: %{outcome | sampled: unsampled}, else: outcome)}

      report["retry_after"] && outcome.details[:retry_after_ms] ->
        {hold(circuit), outcome}

      true ->
        {urgent_if(circuit, report["failures"]), outcome}
    end
  end

  def count({circuit, outcome}),
    do: {urgent_if(circuit, outcome.kind == :slow and circuit.view.report["slow_calls"]), outcome}

  defp urgent_if(circuit, urgent?),
    do: if(urgent?, do: ReportBuffer.request(circuit, :urgent), else: circuit)

  @doc "Reports at once, and lets new calls wait for the answer if the view decides about them."
  @spec hold(State.t()) :: State.t()
  def hold(circuit) do
    %{on_unreachable: setting, acquire_timeout: timeout} = Settings.get()
    # The outcome that begins the hold is stored next.
    hold = %{mark: circuit.reports.recorded + 1, until: Clock.deadline(timeout), event: nil}

    needless? = circuit.breaker || circuit.reports.hold || circuit.view.mode || setting == :allow

    ReportBuffer.request(
      if(needless?, do: circuit, else: put_in(circuit.reports.hold, hold)),
      :urgent
    )
  end

  @spec end_hold(State.t()) :: State.t()
  def end_hold(circuit), do: %{circuit | reports: %{circuit.reports | hold: nil, runs: %{}}}

  @doc "Whether these failures can open the offline breaker or begin a hold. In doubt, they can."
  @spec can_stop_calls?(State.t(), Outcome.t()) :: boolean()
  def can_stop_calls?(%{view: view, breaker: breaker} = circuit, outcome) do
    %{rule: rule} = outcome = ClassRules.classify(circuit, outcome)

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
        limit != nil and max(count, circuit.status.failure_count) + outcome.count >= limit
    end
  end
end
