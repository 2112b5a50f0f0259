defmodule Brama.Admission.Recorder.Repeats do
  @moduledoc false
  # A fast path for bursts of equal failures, which skips the circuit's timers and its gate.
  #
  # `reports.repeats` is one outcome that stands for all those failures. The circuit stores it
  # before it handles a message of another kind.

  alias Brama.{Outcome, Permit}
  alias Brama.Admission.{ClassRules, Events, Gate, OfflineBreaker, Reasons, Recorder, State}
  alias Brama.Admission.Recorder.ConsecutiveFailures
  alias Brama.Base.Telemetry

  @doc "Counts the failure and returns its events, or `nil` if it needs the general path."
  @spec count(State.t(), Permit.t(), Outcome.t()) :: {[Telemetry.event()], State.t()} | nil
  def count(circuit, permit, outcome) do
    with true <- ordinary?(circuit, permit, outcome),
         reason when reason != nil <- Outcome.unprepared(outcome),
         false <- ConsecutiveFailures.can_stop_calls?(circuit, outcome),
         outcome = %{outcome | details: %{reason: reason}, client_error?: false},
         %State{} = circuit <- add(circuit, outcome) do
      circuit = Reasons.put_failure(circuit, outcome)
      {events, circuit} = Recorder.announce(circuit, :failure, outcome, circuit)
      {events ++ [Events.call_stop(circuit.status, :failure, permit.started)], circuit}
    else
      _ -> nil
    end
  end

  # The failure needs no timer, rule or report of its own, and no lost time can explain it. It comes
  # in the same millisecond as the last one, with no success in between.
  defp ordinary?(
         %{gate: %{admit: :all, epoch: epoch} = gate, parked: [], registering_until: nil} =
           circuit,
         %{epoch: epoch, monitor: nil, slow_at: nil, nested: false, slot_owner: nil} = permit,
         %{kind: :failures, class: class, details: details, pool_timeout: false} = outcome
       )
       when map_size(details) == 0 do
    circuit.status.last_failure_time == :erlang.system_time(:millisecond) and
      match?(%{rule: nil, client_error?: false}, ClassRules.classify(circuit, outcome)) and
      not Gate.has_successes?(gate) and not Permit.paused?(permit) and
      not (class == "timeout" and Permit.delayed?(permit))
  end

  defp ordinary?(_circuit, _permit, _outcome), do: false

  # A client without a cluster reports nothing, so only its breaker counts the failure.
  defp add(%{local: :standalone} = circuit, outcome),
    do: %{circuit | breaker: OfflineBreaker.record(circuit.breaker, outcome)}

  # The view must need no work for each call. The run's first failure has taken the general path,
  # and has arranged the reports.
  defp add(
         %{breaker: nil, view: %{report: report} = view, status: status} = circuit,
         %{class: class, facts: facts} = outcome
       )
       when not is_map_key(report, "share") and not is_map_key(report, "every_calls") and
              view.offline.rate == nil do
    with %{runs: %{nil => {run, since, 0}} = runs, outcomes: %{items: [_ | _]}} = reports <-
           circuit.reports,
         true <- reports.due == :urgent or !report["failures"],
         %{class: ^class, facts: ^facts, count: count} <- reports.repeats || %{outcome | count: 0} do
      repeats = %{outcome | count: count + 1, sampled: count + 1, generation: view.generation}

      %{
        circuit
        | reports: %{reports | repeats: repeats, runs: %{runs | nil => {run + 1, since, 0}}},
          status: %{status | failure_count: status.failure_count + 1}
      }
    else
      _ -> nil
    end
  end

  defp add(_circuit, _outcome), do: nil
end
