defmodule Brama.Admission.Recorder.Repeats do
  @moduledoc false
  # A fast path for bursts of equal failures.
  #
  # Each failure is a message to the circuit's process, which normally takes the *general path*: it
  # updates its timers and the *gate*, the row in ETS from which callers read its decision. In a
  # burst, most of that work changes nothing. For example, 5 failures in a row open the circuit, and
  # 4 calls fail alike within one millisecond. The first takes the general path, and asks for a
  # report. The other three only raise a count here. A fifth would take the general path, because it
  # can stop calls.
  #
  # The circuit keeps the count in its field `reports.repeats`, as one outcome that stands for all
  # those failures. Before the circuit handles a message of another kind, it moves that outcome to
  # the ones that wait for a report.

  alias Brama.{Outcome, Permit}
  alias Brama.Admission.{Events, Gate, OfflineBreaker, Recorder, State}
  alias Brama.Base.Telemetry

  @doc """
  Counts the failure, and returns its events for telemetry. Returns `nil` if the failure needs the
  general path. The permit is the struct that records the admission of the call.
  """
  @spec count(State.t(), Permit.t(), Outcome.t()) :: {[Telemetry.event()], State.t()} | nil
  def count(circuit, permit, outcome) do
    with true <- ordinary?(circuit, permit, outcome),
         reason when reason != nil <- Outcome.unprepared(outcome),
         false <- Recorder.can_stop_calls?(circuit, outcome),
         outcome = %{outcome | details: %{reason: reason}},
         %State{} = circuit <- add(circuit, outcome) do
      circuit = State.put_failure(circuit, outcome)
      {events, circuit} = Recorder.announce(circuit, :failure, outcome, circuit)
      {events ++ [Events.call_stop(circuit.status, :failure, permit.started)], circuit}
    else
      _ -> nil
    end
  end

  # Whether the failure may take the fast path. All of this must hold:
  #   - The circuit admits all calls, its state is the same as at the call's admission (`epoch`),
  #     and no request waits in its process (`parked`).
  #   - The call is not monitored, cannot become slow, and runs inside no other call.
  #   - The failure has no details such as a `Retry-After`, and the policy has no rule for its
  #     class.
  #   - It comes in the same millisecond as the last failure, with no success in between.
  #   - No wait or standstill of this VM can have caused it.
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

  # With a cluster, the fast path applies only if the node's instructions (`view.report`) need no
  # work for each call: no random sampling, no report after a number of calls, and no failure rate.
  # `runs` has the failures in a row. If it has one, that failure has taken the general path, and
  # has arranged the reports that the node wants.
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
