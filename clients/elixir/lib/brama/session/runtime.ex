defmodule Brama.Session.Runtime do
  @moduledoc false
  # Starts, restarts and ends the processes that talk to the cluster.
  use Supervisor

  alias Brama.Base.Settings
  alias Brama.Session.{Circuit, Feed, NodeSearch, Reporter, Watcher}
  alias Brama.Transport.{Lanes, Nodes, Pool}

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Cluster

  @spec start_link(term()) :: Supervisor.on_start()
  def start_link(_), do: Supervisor.start_link(__MODULE__, nil, name: @name)

  @doc "False in a standalone VM, and after `Brama.close/1`."
  @spec running?() :: boolean()
  def running?, do: Process.whereis(@name) != nil

  @impl true
  def init(nil) do
    feed = if Settings.get().stream, do: [Feed], else: []
    nodes = {Nodes, fn -> Circuit.broadcast(:down) end}

    Supervisor.init([nodes, Lanes, Pool, Reporter, NodeSearch, Watcher | feed],
      strategy: :one_for_one,
      max_restarts: 100
    )
  end
end
