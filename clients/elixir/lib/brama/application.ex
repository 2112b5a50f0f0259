defmodule Brama.Application do
  @moduledoc false
  use Application

  alias Brama.ConnectionManager
  alias Brama.API.{CallerMonitor, Commands, Subscription}
  alias Brama.Admission.{Backup, Callers, Gate, Recorder, WorkQueue}
  alias Brama.Base.{Settings, Stalls, Telemetry}
  alias Brama.Session.{Cluster, Runtime}
  alias Brama.Transport.Nodes

  @close_timeout 2_000
  @max_restarts 100

  # The tables belong to the application, so they outlast each of its processes.
  @impl true
  def start(_type, _args) do
    Settings.load!()
    if not Settings.get().standalone, do: Brama.API.Preload.run()
    Brama.Log.create_table()
    Nodes.create_table()
    Cluster.create_table()
    ConnectionManager.create_table()
    Callers.create_table()
    Recorder.Repeats.create_table()
    Gate.create_table()
    WorkQueue.create_tables()
    Backup.create_table()
    Stalls.create()
    Telemetry.find()

    registry = %{id: Registry, start: {Subscription, :start_registry, [100]}, type: :supervisor}

    local = [
      Stalls,
      Telemetry,
      CallerMonitor,
      group(:subscriptions, [registry, {DynamicSupervisor, name: Brama.Subscriptions}]),
      group(:circuits, [{DynamicSupervisor, name: Brama.Circuits}, Brama.ConnectionManager]),
      # It stops before the circuits, because it takes the end of one for the end of its rejections.
      Brama.Session.RejectionLog
    ]

    children = if Settings.get().standalone, do: local, else: local ++ [Runtime]
    flush_at_exit()

    Supervisor.start_link(children,
      strategy: :one_for_one,
      max_restarts: @max_restarts,
      name: Brama.Supervisor
    )
  end

  @impl true
  def prep_stop(state) do
    if Runtime.running?(), do: Brama.close(@close_timeout)
    state
  end

  # Without this, a process could go on using a gate of the stopped application.
  @impl true
  def stop(_state), do: Gate.outdate()

  defp group(id, children) do
    options = [strategy: :rest_for_one, max_restarts: @max_restarts]
    %{id: id, start: {Supervisor, :start_link, [children, options]}, type: :supervisor}
  end

  # A script halts without stopping applications. Other hooks can still make calls after this one.
  defp flush_at_exit do
    unless :persistent_term.get(__MODULE__, false) do
      :persistent_term.put(__MODULE__, true)

      System.at_exit(fn _status ->
        if Runtime.running?() && Commands.flush(:exit, @close_timeout) != :ok do
          Brama.Log.warning("the script ends with outcomes that the cluster has not confirmed")
          Logger.flush()
        end
      end)
    end
  end
end
