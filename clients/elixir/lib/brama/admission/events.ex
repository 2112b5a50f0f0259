defmodule Brama.Admission.Events do
  @moduledoc false
  # Makes the events of a circuit, and sends them to subscribers and to `:telemetry`. A *foreign*
  # circuit is one that this VM has not registered.
  #
  # The registry `Brama.Subscribers` has each subscription under `{topic, connection, scope}`, where
  # `nil` means any. The value is `{process, wanted events, mailbox}`. The events of a subscription
  # with a filter go to that mailbox.

  alias Brama.Status
  alias Brama.Base.{Clock, Mailbox, Name, Telemetry}

  @with_reason [:failure, :circuit_opened, :circuit_closed, :circuit_reset]
  # Other names by which a subscriber can ask for these events.
  @aliases %{
    registration: :connection_registered,
    circuit_half_opened: :expiry,
    connection_removed: :cleanup
  }
  # A subscriber gets these events only if it asks for them.
  @on_request ~w(condition_change condition_updated suspension_started suspension_ended
                 wrong_requests_started wrong_requests_ended unanswered_started unanswered_ended)a

  @doc "The event for the end of a call that was admitted at the precise time `started`."
  @spec call_stop(map(), :success | :failure | :ignored | :rejected, integer() | nil) ::
          Telemetry.event()
  def call_stop(%{identifier: identifier, scope: scope}, outcome, started) do
    took = if started, do: Clock.precise() - started, else: 0

    {[:brama, :call, :stop], %{duration: :erlang.convert_time_unit(took, :nanosecond, :native)},
     %{connection: identifier, scope: scope, outcome: outcome}}
  end

  @doc "The data for the events of all successes in this status, except for their times."
  @spec success_data(Status.t()) :: map()
  def success_data(status),
    do:
      about(:success, %{status | failure_count: 0, last_success_time: nil}, status.state, %{}).data

  @doc "Publishes a success with such data. Most calls end here, so it builds as little as it can."
  @spec success(map(), integer(), integer() | nil) :: [Telemetry.event()]
  def success(%{identifier: identifier, scope: scope} = data, time, started) do
    subscribed? = subscribed?(:success)

    if subscribed? or Telemetry.on?() do
      about = %{connection: identifier, scope: scope, data: %{data | last_success_time: time}}
      if subscribed?, do: deliver(:success, about, :own)
      event = {[:brama, :connection, :success], %{system_time: :erlang.system_time()}, about}
      [event, call_stop(data, :success, started)]
    else
      []
    end
  end

  @doc "That event for a rejected call, with its causes."
  @spec rejection(Status.t()) :: Telemetry.event()
  def rejection(status) do
    {name, measurements, metadata} = call_stop(status, :rejected, nil)
    {name, measurements, Map.merge(metadata, Map.take(status, [:cause, :shedding_cause]))}
  end

  @doc "Sends an event to the subscribers, and later to the handlers of telemetry."
  @spec announce(atom(), map(), Status.state(), map()) :: :ok
  def announce(type, status, previous, metadata \\ %{}),
    do: Telemetry.defer(publish(type, status, previous, metadata))

  @doc "Sends an event to the subscribers. The caller must emit the returned events."
  @spec publish(atom(), map(), Status.state(), map()) :: [Telemetry.event()]
  def publish(type, status, previous, metadata \\ %{}),
    do: notify(type, about(type, status, previous, metadata))

  @doc "Sends the event of a circuit that this VM has not registered."
  @spec announce_foreign(atom(), map(), Status.state()) :: :ok
  def announce_foreign(type, status, previous),
    do: deliver(type, about(type, status, previous, %{}), :foreign)

  @spec transition(Status.state()) :: atom()
  def transition(:open), do: :circuit_opened
  def transition(:half_open), do: :circuit_half_opened
  def transition(:closed), do: :circuit_closed

  defp about(type, status, previous, metadata) do
    metadata =
      if type in @with_reason, do: Map.put(metadata, :reason, status.reason), else: metadata

    metadata =
      if is_map(status.metadata), do: Map.merge(status.metadata, metadata), else: metadata

    data =
      Map.merge(status, %{metadata: metadata, previous_state: previous, new_state: status.state})

    %{connection: status.identifier, scope: status.scope, data: data}
  end

  @spec notify(atom(), map()) :: [Telemetry.event()]
  def notify(type, %{data: data} = about) do
    deliver(type, about, :own)
    time = %{system_time: :erlang.system_time()}

    for type <- [type | List.delete(groups(type, data), type)],
        do: {[:brama, :connection, type], time, about}
  end

  # The wider types to which an event also belongs.
  defp groups(type, data) do
    condition =
      if data[:condition] && type != :condition_updated, do: [:condition_change], else: []

    if data[:previous_state] != data[:new_state], do: [:state_change | condition], else: condition
  end

  # The event of a `:foreign` circuit goes only to subscribers that name it or its scope.
  defp deliver(type, about, origin) do
    for topic <- [topic(type)],
        subscribed?(topic),
        connection <- [nil, Name.part(about.connection) || "nil"],
        scope <- Enum.uniq([nil, Name.part(about.scope)]),
        origin == :own or connection != nil or scope != nil,
        {_, {owner, wanted, mailbox}} <- lookup({topic, connection, scope}),
        name = name(type, about.data, wanted) do
      event = Map.merge(about, %{event: name, timestamp: Clock.now()})

      if mailbox,
        do: Mailbox.push(mailbox, {:event, event}, "the filter of a subscription"),
        else: send(owner, {:brama_event, event})
    end

    :ok
  end

  @doc """
  Must precede each subscription of a topic. Until then, its events skip the registry, where a
  search without a result costs as much as the rest of a call.
  """
  @spec expect_subscribers(:success | :failure | :other) :: :ok
  def expect_subscribers(topic), do: :persistent_term.put(flag(topic), true)

  defp subscribed?(topic), do: :persistent_term.get(flag(topic), false)

  # An atom is a much faster key than a tuple.
  defp flag(:success), do: __MODULE__.Success
  defp flag(:failure), do: __MODULE__.Failure
  defp flag(_other), do: __MODULE__.Other

  defp lookup(key) do
    Registry.lookup(Brama.Subscribers, key)
  rescue
    # The registry is restarting.
    ArgumentError -> []
  end

  @doc "Successes and failures are frequent, so they have topics that skip other subscribers."
  @spec topic(atom()) :: :success | :failure | :other
  def topic(type), do: if(type in [:success, :failure], do: type, else: :other)

  # The name by which a subscriber has asked for the event, or `nil` if it does not want it.
  defp name(type, _data, nil) when type in @on_request, do: nil
  defp name(type, _data, nil), do: type

  defp name(type, data, wanted),
    do: Enum.find([type, @aliases[type] | groups(type, data)], &(&1 in List.wrap(wanted)))
end
