defmodule Brama.EventDispatcher do
  @moduledoc """
  Sends events to subscribers, and to `:telemetry` if the application has it.

  A telemetry event is named `[:brama, :connection, type]`. It has the measurement `system_time`,
  and the metadata `connection`, `scope` and `data`. Handlers of `:success` and `:failure` run in the
  caller. All others run in one process, for which no call and no report waits.
  """

  alias Brama.API.Subscription
  alias Brama.Admission.Events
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
    do:
      Telemetry.execute(Events.notify(type, %{connection: connection, scope: scope, data: data}))
end
