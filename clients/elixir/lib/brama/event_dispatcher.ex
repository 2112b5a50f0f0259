defmodule Brama.EventDispatcher do
  @moduledoc """
  Sends events to subscribers, and to `:telemetry` if the application has it.

  A telemetry event is named `[:brama, :connection, type]`. It has the measurement `system_time`,
  and the metadata `connection`, `scope` and `data`. Handlers of `:success` and `:failure` run in the
  caller. All others run in one process, for which no call and no report waits.
  """

  alias Brama.Status
  alias Brama.API.Subscription
  alias Brama.Base.Telemetry

  @typedoc """
  `data` is the status with `previous_state` and `new_state`. `timestamp` is this VM's monotonic
  time in milliseconds. If the cluster's event has a `subtype` or an `incident`, `data` has them
  as in its JSON.
  """
  @type event :: %{
          event: atom(),
          timestamp: integer(),
          connection: Brama.id(),
          scope: String.t() | nil,
          data: map()
        }

  @with_reason [:failure, :circuit_opened, :circuit_closed, :circuit_reset]

  @doc "See `Brama.subscribe/1`."
  @spec subscribe(keyword()) :: {:ok, pid()}
  def subscribe(opts \\ []) do
    Brama.Session.Feed.await_start()

    {:ok, _} =
      DynamicSupervisor.start_child(Brama.Subscriptions, {Subscription, {self(), Map.new(opts)}})
  end

  @doc "See `Brama.unsubscribe/1`."
  @spec unsubscribe(pid() | keyword()) :: :ok
  def unsubscribe(which \\ [])
  def unsubscribe(pid) when is_pid(pid) and pid != self(), do: Subscription.stop(pid)

  def unsubscribe(opts) when is_list(opts) do
    for {pid, own} <- Registry.lookup(Brama.Subscribers, self()),
        opts -- Map.to_list(own) == [],
        do: Subscription.stop(pid)

    :ok
  end

  def unsubscribe(_caller), do: unsubscribe([])

  @doc "Sends an event to the subscribers and the telemetry handlers of this VM."
  @spec dispatch(atom(), Brama.id(), String.t() | nil, map()) :: :ok
  def dispatch(type, connection, scope, data),
    do: Telemetry.execute(notify(type, %{connection: connection, scope: scope, data: data}))

  @doc false
  @spec announce(atom(), map(), Status.state(), map()) :: :ok
  def announce(type, status, previous, metadata \\ %{}),
    do: Telemetry.defer(publish(type, status, previous, metadata))

  # Sends an event to the subscribers, and returns what is left for telemetry.
  @doc false
  @spec publish(atom(), map(), Status.state(), map()) :: [Telemetry.event()]
  def publish(type, status, previous, metadata \\ %{}),
    do: notify(type, about(type, status, previous, metadata))

  # For a circuit that this VM has not registered.
  @doc false
  @spec announce_foreign(atom(), map(), Status.state()) :: :ok
  def announce_foreign(type, status, previous),
    do: Subscription.notify(type, about(type, status, previous, %{}), :foreign)

  @doc false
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

  defp notify(type, %{data: data} = about) do
    Subscription.notify(type, about, :own)
    state = if data[:previous_state] != data[:new_state], do: [:state_change], else: []

    condition =
      if data[:condition] && type != :condition_updated, do: [:condition_change], else: []

    for type <- [type | (state ++ condition) -- [type]],
        do: {[:brama, :connection, type], %{system_time: System.system_time()}, about}
  end
end
