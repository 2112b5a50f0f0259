defmodule Brama.Admission.View do
  @moduledoc false
  # The message of a node about one circuit, in the form by which calls are decided.
  #
  # Clients do not run the rules of a policy. The cluster does, and sends each client the result for
  # each circuit: the *view*. Its field `admit` says to admit all calls, to admit none, or to ask
  # for a *permit*, with which one call may test the dependency. The field is "missing" if the
  # cluster does not have the circuit.
  #
  # A node sends durations, because clocks differ. For example, the view of an open circuit says to
  # admit none, and to retry after 60,000 ms. The client turns that into a time of its own clock,
  # 60 s after the view has arrived.
  #
  # The empty struct stands for a view that has not arrived. In most fields, `nil` means that the
  # feature is off:
  #   - `generation`: a number that rises at each change of the circuit's state, and when an
  #     adaptive circuit begins to reject nearly all calls.
  #   - `revision`: a number that rises with each change in the cluster. The view with the higher
  #     revision is the newer one.
  #   - `tag`: a fingerprint of the view. The client sends it with its requests, and the node sends
  #     no view if the fingerprint is still the same.
  #   - `reason` and `retry_at`: why calls are rejected, and when the open period ends.
  #   - `mode`: an operator's order to reject or admit all calls.
  #   - `shedding`: an adaptive circuit admits only a share of the calls, because its dependency is
  #     overloaded or down.
  #   - `limit`: how many calls may run at a time during shedding.
  #   - `ramp`: after the circuit has closed, the share of admitted calls rises gradually to all.
  #   - `hold_after`: so many failures in a row begin a *hold*, in which calls wait for the
  #     cluster's answer to their report.
  #   - `slow_ms`: a call that runs for longer counts as slow.
  #   - `classes`: the rules for kinds of failures, such as "503".
  #   - `report`: which outcomes the client must report at once.
  #   - `offline`: the rules of the breaker that decides while the cluster cannot.

  alias Brama.Base.Clock

  defstruct [:tag, :generation, :reason, :retry_at, :mode, :ramp, :hold_after, :slow_ms, :limit] ++
              [:shedding, admit: :missing, revision: 0, classes: %{}, report: %{}, offline: %{}]

  @type t :: %__MODULE__{}

  @admits %{"all" => :all, "none" => :none, "ask" => :ask}

  @spec parse(map()) :: t()
  def parse(wire) do
    %__MODULE__{
      tag: wire["tag"],
      revision: wire["revision"] || 0,
      admit: Map.get(@admits, wire["admit"], :missing),
      generation: positive(wire["generation"]),
      reason: wire["reason"],
      retry_at: Clock.deadline(wire["retry_after_ms"]),
      mode: mode(wire["mode"], wire["status"]["mode"]["underlying_state"]),
      ramp: ramp(wire["ramp"]),
      shedding: shedding(wire["shedding"], wire["rejection"]),
      limit: wire["shedding"] && wire["limit"],
      hold_after: positive(wire["hold_after"]),
      slow_ms: positive(wire["slow_ms"]),
      classes: wire["classes"] || %{},
      report: Map.reject(wire["report"] || %{}, fn {_, value} -> value === 0 end),
      offline: offline(wire["offline"])
    }
  end

  @doc """
  How many failures in a row of this class begin a hold, or `nil` if none do. The class `nil` stands
  for all failures without a rule of their own.
  """
  @spec hold_after(t(), String.t() | nil) :: pos_integer() | nil
  def hold_after(view, nil), do: view.hold_after
  def hold_after(view, class), do: positive(view.classes[class]["hold_after"])

  @doc """
  The share of calls that shedding or the ramp admits now. For a ramp, that is the part of its time
  that has passed, but at least its `min`.
  """
  @spec admitted_share(t()) :: number()
  def admitted_share(%{shedding: %{share: share}}), do: share
  def admitted_share(%{ramp: nil}), do: 1
  def admitted_share(%{ramp: ramp}), do: max(ramp.min, 1 - Clock.left(ramp.until) / ramp.total)

  defp mode(nil, _state), do: nil

  defp mode(mode, state),
    do: %{until: Clock.deadline(mode["remaining_ms"]), state: Brama.Status.state(state)}

  defp ramp(%{"total_ms" => total, "elapsed_ms" => elapsed, "min" => min}) when total > 0,
    do: %{until: Clock.deadline(total - elapsed), total: total, min: min}

  defp ramp(_), do: nil

  # `explanation` says why the circuit sheds calls, and `reason` is the last failure. `down` says
  # that nearly all calls are rejected. Rejected calls get times to retry that are `spacing` ms
  # apart, up to `max_backlog` ms ahead, so that they do not all return at once.
  defp shedding(nil, _rejection), do: nil

  defp shedding(wire, rejection) do
    %{
      share: wire["share"] || 0,
      explanation: wire["reason"],
      reason: rejection["reason"] || wire["reason"],
      retry_after: rejection["retry_after_ms"],
      down: rejection["down"] == true,
      spacing: positive(rejection["spacing_ms"]),
      max_backlog: rejection["max_backlog_ms"] || 0
    }
  end

  defp offline(nil), do: %{}

  defp offline(rules) do
    %{
      max_attempts: positive(rules["failures"]),
      expiry: rules["open_ms"] || :never,
      rate: positive(rules["rate"]),
      min_calls: rules["min_calls"] || 1,
      window: positive(rules["window_ms"]) || 10_000
    }
  end

  defp positive(number), do: if(is_number(number) and number > 0, do: number)
end
