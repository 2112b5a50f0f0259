defmodule Brama.Application do
  @moduledoc false
  use Application

  alias Brama.{Cluster, Settings}

  @close_timeout 2_000

  @impl true
  def start(_type, _args) do
    Settings.load!()
    Brama.Log.create_table()
    Cluster.create_table()
    Brama.EventDispatcher.find_telemetry()

    local = [
      {Registry, keys: :duplicate, name: Brama.Subscribers},
      {DynamicSupervisor, name: Brama.Subscriptions},
      {Registry, keys: :unique, name: Brama.Gates},
      {DynamicSupervisor, name: Brama.Circuits, max_restarts: 100},
      Brama.ConnectionManager
    ]

    children = if Settings.get().standalone, do: local, else: local ++ [Cluster]
    Supervisor.start_link(children, strategy: :rest_for_one, name: Brama.Supervisor)
  end

  @impl true
  def prep_stop(state) do
    if Process.whereis(Cluster) && Brama.close(@close_timeout) != :ok,
      do: Brama.Log.warning("stopping with outcomes that the cluster has not confirmed")

    state
  end
end
