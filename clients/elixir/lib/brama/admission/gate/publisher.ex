defmodule Brama.Admission.Gate.Publisher do
  @moduledoc false
  # Copies a circuit's current decision into its gate, where callers read it without a message.
  #
  # Callers count their successes in the gate too. So this module also sets the number of successes
  # after which a caller must wake the circuit's process, because a report can then be due.

  alias Brama.Admission.{ClassRules, Events, Gate, Load, Outcomes, Probes, Readiness, Recorder}
  alias Brama.Admission.{State, WorkQueue}
  alias Brama.Admission.Recorder.{OfflineRecorder, RateAlarm}

  @spec publish(State.t()) :: State.t()
  def publish(%{gate: old, view: view} = circuit) do
    epoch = State.epoch(circuit)

    if epoch == old.epoch do
      admit = State.decision(circuit)
      status = State.public_status(circuit, admit)

      gate = %{
        old
        | admit: admit,
          status: if(admit == :all, do: Events.success_data(status), else: status),
          cause: State.cause(circuit, admit),
          pause: circuit.pause,
          slot: Load.slot(circuit.reports.load),
          down: view.shedding[:down],
          readiness: Readiness.of(circuit, admit, old.readiness),
          probing: Probes.guarded?(circuit),
          throttled: State.throttles?(circuit),
          options: circuit.options,
          follows: circuit.follows,
          status_rules: ClassRules.status_rules(circuit),
          slow_ms: view.slow_ms,
          every_ms: view.report["every_ms"],
          retry_at: State.retry_at(circuit),
          counts_at:
            if(admit == :none and OfflineRecorder.counts_rejection?(circuit),
              do: circuit.reports.shadow_breaker.probe_at
            )
      }

      if gate != old, do: Gate.publish(gate, circuit.name)
      if gate.every_ms != old.every_ms, do: WorkQueue.put_interval(circuit.name, gate.every_ms)

      if gate.every_ms not in [nil, old.every_ms],
        do: circuit.link.limit_report_interval(gate.every_ms)

      Gate.wake_at(gate, next_urgent_success(circuit))
      %{circuit | gate: gate}
    else
      # The rest of the old counter belongs to the old epoch.
      {count, gate} = Gate.renew(old, epoch)

      %{circuit | gate: %{gate | admit: nil}}
      |> Recorder.collect(old, :successes, count)
      |> publish()
    end
  end

  defp next_urgent_success(%{reports: reports, view: %{report: report}} = circuit) do
    # An offline breaker with a failure rate must count each success at its time.
    timed? = circuit.breaker && circuit.breaker.rules[:rate]
    every = report["every_calls"]

    # An entry is `nil` if it does not apply, and Elixir orders `nil` after all numbers.
    Enum.min([
      if(reports.next_success || timed?, do: 1),
      with(0 <- RateAlarm.missing_calls(circuit), do: nil),
      if(report["share"] && !reports.due, do: elem(reports.sampling, 1) + 1),
      if(every && !reports.regular, do: max(every - Outcomes.calls(reports.outcomes), 1))
    ])
  end
end
