defmodule Brama.Transport.Pool do
  @moduledoc false
  # Idle connections. One in use belongs to its user, so it closes if that process exits.
  use Agent

  alias Brama.Base.Clock
  alias Brama.Transport.{Connection, Nodes}

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Cluster.Pool

  @max_idle 8
  @idle_timeout 30_000

  @spec start_link(term()) :: Agent.on_start()
  def start_link(_), do: Agent.start_link(fn -> [] end, name: @name)

  @spec checkout(Nodes.t(), integer()) :: {:ok, Connection.t()} | {:error, term()}
  def checkout(endpoint, until) do
    user = self()
    Agent.get_and_update(@name, &take(&1, endpoint, user)) || Connection.connect(endpoint, until)
  catch
    :exit, _ -> {:error, :client_closed}
  end

  @spec checkin(Nodes.t(), Connection.t()) :: term()
  def checkin(endpoint, socket) do
    pool = Process.whereis(@name)

    if pool && Connection.give(socket, pool) == :ok,
      do: Agent.cast(pool, &trim([{endpoint, socket, Clock.deadline(@idle_timeout)} | &1])),
      else: Connection.close(socket)
  end

  defp take(idle, endpoint, user) do
    with {{_, socket, until}, idle} <- List.keytake(idle, endpoint, 0) || {nil, idle} do
      open? = Connection.read(socket, :raw, 0, Clock.now()) == {:error, :timeout}

      if open? and not Clock.passed?(until) and Connection.give(socket, user) == :ok do
        {{:ok, socket}, idle}
      else
        Connection.close(socket)
        take(idle, endpoint, user)
      end
    end
  end

  defp trim(idle) do
    for {_, socket, _} <- Enum.drop(idle, @max_idle), do: Connection.close(socket)
    Enum.take(idle, @max_idle)
  end
end
