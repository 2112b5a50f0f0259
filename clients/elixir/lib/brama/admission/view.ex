defmodule Brama.Admission.View do
  @moduledoc false
  # What the cluster tells this client to do with a circuit. See "Gates and views" in
  # docs/internals/protocol.md.
  #
  # Times are those of `Brama.Base.Clock`. The empty struct stands for a view that has not arrived.
  # In most fields, `nil` means that the feature is off.

  alias Brama.Base.Clock

  defstruct [:tag, :generation, :reason, :retry_at, :mode, :ramp, :hold_after, :slow_ms, :limit] ++
              [:shedding, admit: :missing, revision: 0, classes: %{}, report: %{}, offline: %{}] ++
              [status_rules: %{}]

  @type t :: %__MODULE__{}

  @admits %{"all" => :all, "none" => :none, "ask" => :ask}

  @causes Map.new(~w(outage overload quota yielding)a, &{Atom.to_string(&1), &1})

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
      status_rules: status_rules(wire["classes"] || %{}),
      report: Map.reject(wire["report"] || %{}, fn {_, value} -> value === 0 end),
      offline: offline(wire["offline"])
    }
  end

  @doc "See `Brama.Admission.ClassRules.status_rules/1`."
  @spec status_rules(map()) :: %{String.t() => boolean()}
  def status_rules(classes) do
    for {"4" <> _ = class, rule} <- classes,
        stated?(rule),
        into: %{},
        do: {class, rule["ignored"] != true}
  end

  @doc "Whether a user has written this rule for a class, and the cluster has not implied it."
  @spec stated?(map() | nil) :: boolean()
  def stated?(rule), do: rule != nil and rule["implied"] != true

  @doc "How many failures in a row begin a hold. The class `nil` stands for the general rule."
  @spec hold_after(t(), String.t() | nil) :: pos_integer() | nil
  def hold_after(view, nil), do: view.hold_after
  def hold_after(view, class), do: positive(view.classes[class]["hold_after"])

  @doc "The share of calls that shedding or the ramp admits now."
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

  # `explanation` says why the circuit sheds calls, `reason` is the last failure, and `down` marks a
  # stop.
  defp shedding(nil, _rejection), do: nil

  defp shedding(wire, rejection) do
    %{
      share: wire["share"] || 0,
      cause: @causes[rejection["cause"]],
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
