defmodule Brama.Admission.Recorder.Repeats do
  @moduledoc false
  # A fast path for bursts of equal failures.
  #
  # Each failure is a message to the circuit's process, which normally updates its timers and the
  # *gate*, the row in ETS from which callers read its decision. In a burst, most of that work
  # changes nothing. For example, 5 failures in a row open the circuit, and 4 calls fail alike
  # within one millisecond. The first takes the general path, and asks for a report. The other three
  # only raise a count here. A fifth would take the general path, because it can stop calls.
  #
  # The count is one outcome, in `repeats`. `Brama.Admission.Recorder.collect/1` puts it among the
  # outcomes that wait for a report, before the circuit handles a message of another kind.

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

  # Whether this is a plain failure of a plain call, in the same millisecond as the last failure,
  # and with no success in between.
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

  # A client without a cluster reports nothing, so only its breaker counts the failure.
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
