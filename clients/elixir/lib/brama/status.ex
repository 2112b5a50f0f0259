defmodule Brama.Status do
  @moduledoc "The map that describes a circuit in results and events."

  alias Brama.Policy
  alias Brama.Base.Name

  @type state :: :closed | :open | :half_open

  @typedoc "How a circuit is doing, with any policy. Open, half-open and stopped are `:down`."
  @type condition :: :healthy | :failing | :limited | :down | :forced

  @typedoc "What has stopped a call."
  @type cause ::
          :open
          | :half_open
          | :forced
          | :suspended
          | :shedding
          | :ramp
          | :hold
          | :offline
          | :unanswered

  @typedoc "Why the fleet sheds load. With `:yielding`, this service gives way to others."
  @type shedding_cause :: :outage | :overload | :quota | :yielding

  @typedoc """
  Also has the options of `Brama.Policy`. While the circuit is open, `expiry` is the length of this
  opening. Times are Unix milliseconds. For a rejected call, `retry_after` is the milliseconds after
  which to try again, if they are known. Its `reason` has no secrets that the client can see, and
  `reason_text` is that reason as a text, or empty. While the fleet sheds load, `shedding` has the
  admitted `share`, `cause`, `reason` and `since`. While it limits the running calls, `limit` has
  `running` for a client, `total`, `rate` and `share`. Only the status of a rejected call has a
  `cause`, which `message/1` puts into words, and a `shedding_cause`, which is `nil` unless the
  cause is `:shedding`. `Brama.status/2` and the events of `:condition_change` have a `condition`.
  So does `:condition_updated`. A status also has the `replicated_condition` that events tell,
  which is never `:failing`.
  """
  @type t :: %{
          :identifier => Brama.id(),
          :scope => String.t() | nil,
          :state => state(),
          :failure_count => non_neg_integer(),
          :opened_at => integer() | nil,
          :last_success_time => integer() | nil,
          :last_failure_time => integer() | nil,
          :metadata => map(),
          :reason => term(),
          optional(atom()) => term()
        }

  @unset Map.from_keys([:opened_at, :last_success_time, :last_failure_time, :reason], nil)

  @conditions Map.new(~w(healthy failing limited down forced)a, &{Atom.to_string(&1), &1})

  @explanations %{
    open: "its calls have failed, or somebody has opened it",
    half_open: "it admits only probes",
    forced: "an operator has forced the circuit open",
    suspended: "the cluster has suspended this client, because its calls fail",
    ramp: "the circuit has just closed, and allows only a part of the calls",
    hold: "the calls of this client have failed, and the cluster has not answered yet",
    offline: "this client decides without the cluster",
    unanswered:
      "the last calls of this client were cancelled after the same wait, without an answer; " <>
        "if they are long polls, exempt the circuit with `brama mode NAME forced_closed`"
  }

  @doc """
  The text of a rejection, for logs and users. It lacks the `reason`, because that can come from
  other programs.
  """
  @spec message(t()) :: String.t()
  def message(%{cause: cause} = status) do
    stated = Map.get(status, :explanation, if(cause == :shedding, do: status[:reason]))
    why = if cause not in [:open, :half_open], do: explanation(cause, stated)
    name = Brama.Base.Text.escaped(label(status))
    "the circuit #{name} (#{cause}) rejected the call#{if why, do: ": #{why}"}"
  end

  @doc false
  @spec explanation(cause(), String.t() | nil) :: String.t() | nil
  def explanation(cause, stated), do: stated || @explanations[cause]

  @doc false
  @spec label(t()) :: String.t()
  def label(status) do
    {scope, identifier} = Name.new(status.identifier, scope: status.scope)
    if scope, do: "#{scope} / #{identifier}", else: identifier
  end

  # Takes the condition of a status or an event of the cluster, if that has one.
  @doc false
  @spec condition(map(), map()) :: map()
  def condition(status, wire) do
    for key <- [:condition, :replicated_condition],
        condition = @conditions[wire["#{key}"]],
        into: status,
        do: {key, condition}
  end

  # Adds the condition of a circuit about which the offline breaker decides.
  @doc false
  @spec local_condition(t()) :: t()
  def local_condition(%{state: :closed} = status) do
    condition = if status.failure_count > 0, do: :failing, else: :healthy
    Map.merge(status, %{condition: condition, replicated_condition: :healthy})
  end

  def local_condition(status),
    do: Map.merge(status, %{condition: :down, replicated_condition: :down})

  # Adds the condition after a transition for which no node has given one.
  @doc false
  @spec after_transition(map(), state()) :: map()
  def after_transition(%{state: state} = status, previous) do
    if state == :closed == (previous == :closed),
      do: status,
      else: Map.put(status, :condition, if(state == :closed, do: :healthy, else: :down))
  end

  @doc false
  @spec new(Brama.id(), String.t() | nil, Policy.t(), map()) :: t()
  def new(identifier, scope, policy, metadata) do
    %{identifier: identifier, scope: scope, state: :closed, failure_count: 0, metadata: metadata}
    |> Map.merge(@unset)
    |> Map.merge(Policy.effective(policy))
  end

  # Metadata of this VM stay, because the cluster has only their texts.
  @doc false
  @spec merge(t(), map() | nil) :: t()
  def merge(status, nil), do: status

  def merge(status, wire) do
    status
    |> Map.merge(Policy.from_wire(wire["policy"]))
    |> Map.merge(%{
      state: state(wire["state"]),
      failure_count: wire["failure_count"],
      last_success_time: time(wire["last_success_at"]),
      last_failure_time: time(wire["last_failure_at"]),
      reason: wire["mode"]["reason"] || wire["last_reason"],
      metadata: if(status.metadata == %{}, do: wire["metadata"] || %{}, else: status.metadata)
    })
    |> opening(time(wire["opened_at"]), time(wire["expires_at"]))
    |> shedding(wire["shedding"])
    |> limit(wire["limit"])
  end

  @doc false
  @spec after_event(map(), map()) :: map()
  def after_event(status, event) do
    state = state(event["new_state"] || event["previous_state"])
    fields = %{state: state, failure_count: event["failure_count"], reason: event["reason"]}

    fields =
      for key <- [:subtype, :incident], value = event["#{key}"], into: fields, do: {key, value}

    opened_at = if state == :open, do: time(event["time"])

    status
    |> Map.merge(fields)
    |> opening(opened_at, time(event["expires_at"]))
    |> condition(event)
  end

  @doc false
  @spec state(String.t() | nil) :: state()
  def state("open"), do: :open
  def state("half_open"), do: :half_open
  def state(_), do: :closed

  defp shedding(status, nil), do: Map.delete(status, :shedding)

  defp shedding(status, wire),
    do:
      Map.put(status, :shedding, %{
        share: wire["share"],
        cause: wire["cause"],
        reason: wire["reason"],
        since: time(wire["since"])
      })

  defp limit(status, nil), do: Map.delete(status, :limit)

  defp limit(status, wire),
    do: Map.put(status, :limit, Map.new(~w(running total rate share)a, &{&1, wire["#{&1}"]}))

  defp opening(status, nil, _until), do: status
  defp opening(status, since, nil), do: Map.put(status, :opened_at, since)

  defp opening(status, since, until),
    do: Map.merge(status, %{opened_at: since, expiry: until - since})

  defp time(nil), do: nil
  defp time(text), do: :calendar.rfc3339_to_system_time(to_charlist(text), unit: :millisecond)
end
