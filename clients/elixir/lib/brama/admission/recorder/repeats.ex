defmodule Brama.Admission.Recorder.Repeats do
  @moduledoc false
  # The fast path for a failure that follows another in the same millisecond, and changes no
  # decision. The gate and the deadlines stay as they are. `Brama.Admission.Recorder.collect/1` puts
  # these failures among the waiting outcomes before the circuit handles another message.

  alias Brama.{Outcome, Permit}
  alias Brama.Admission.{Events, Gate, OfflineBreaker, Recorder, State}
  alias Brama.Base.Telemetry

  @doc "Counts the failure and returns its events, or `nil` if it needs the general path."
  @spec count(State.t(), Permit.t(), Outcome.t()) :: {[Telemetry.event()], State.t()} | nil
  def count(circuit, permit, outcome) do
    with true <- ordinary?(circuit, permit, outcome),
         reason when reason != nil <- Outcome.unprepared(outcome),
         false <- Recorder.can_stop_calls?(circuit, outcome),
         %State{} = circuit <- add(circuit, %{outcome | details: %{reason: reason}}) do
      circuit = State.put_reason(circuit, outcome.reason, reason)
      {events, circuit} = Recorder.announce(circuit, :failure, outcome, circuit)
      {events ++ [Events.call_stop(circuit.status, :failure, permit.started)], circuit}
    else
      _ -> nil
    end
  end

  defp ordinary?(
         %{gate: %{admit: :all, epoch: epoch} = gate, parked: [], registering_until: nil} =
           circuit,
         %{epoch: epoch, monitor: nil, slow_at: nil, nested: false, slot_owner: nil} = permit,
         %{kind: :failures, class: class, details: details, pool_timeout: false} = outcome
       )
       when map_size(details) == 0 do
    circuit.status.last_failure_time == :erlang.system_time(:millisecond) and
      State.classify(circuit, outcome).rule == nil and
      not Gate.has_successes?(gate) and not Permit.paused?(permit) and
      not (class == "timeout" and Permit.delayed?(permit))
  end

  defp ordinary?(_circuit, _permit, _outcome), do: false

  defp add(%{local: :standalone} = circuit, outcome),
    do: %{circuit | breaker: OfflineBreaker.record(circuit.breaker, outcome)}

  # The run shows that the last outcome was a failure, which has asked for the next success.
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
