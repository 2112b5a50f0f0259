defmodule Brama.Admission.Recorder.RateAlarm do
  @moduledoc false
  # Sends the regular report early when this VM's own failure rate reaches the policy's threshold.
  #
  # The cluster computes rates only from regular reports. Without this alarm, a dead dependency
  # would get calls for up to a report interval longer than with an in-process breaker.

  alias Brama.Outcome
  alias Brama.Admission.{State, Window}
  alias Brama.Admission.Recorder.ReportBuffer
  alias Brama.Base.Clock

  # The least milliseconds between two reports that the failure rate causes.
  @rate_report_gap 100

  @spec count(State.t(), Outcome.t()) :: State.t()
  def count(
        %{view: %{report: %{"rates" => true}, offline: %{rate: rate} = rules}} = circuit,
        outcome
      )
      when rate != nil and outcome.kind in [:successes, :failures] and not outcome.client_error? do
    circuit =
      update_in(circuit.reports.window, &Window.add(&1, rules, outcome.kind, outcome.count))

    if missing_calls(circuit) == 0 and Clock.left(circuit.reports.rate_reported_until) in [nil, 0] do
      until = Clock.deadline(@rate_report_gap)

      ReportBuffer.request(
        %{circuit | reports: %{circuit.reports | regular: true, rate_reported_until: until}},
        :urgent
      )
    else
      circuit
    end
  end

  def count(circuit, _outcome), do: circuit

  @doc "How many more successes would raise the alarm, or `nil` if only failures can."
  @spec missing_calls(State.t()) :: non_neg_integer() | nil
  def missing_calls(%{view: %{offline: rules}} = circuit),
    do: rules[:rate] && Window.missing_calls(circuit.reports.window, rules)
end
