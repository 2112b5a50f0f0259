defmodule Brama.Outcome.Unseen do
  @moduledoc false
  # Warns of a guarded call that returns work whose end the client cannot see, once for each type.

  alias Brama.{Log, Status}
  alias Brama.Base.Settings

  @queries [Ecto.Query, Ecto.Multi, Ecto.Adapters.SQL.Stream, Ash.Query] ++
             [DBConnection.Stream, DBConnection.PrepareStream, Postgrex.Stream, Mongo.Stream]
  @types [Task, Flow, GRPC.Client.Stream, HTTPoison.AsyncResponse] ++
           [Req.Response.Async, ReqLLM.StreamResponse] ++ @queries

  @doc "Whether the result is a query that has not run."
  @spec query?(term()) :: boolean()
  def query?({:ok, %module{}}), do: module in @queries
  def query?(%module{}), do: module in @queries
  def query?(_result), do: false

  @doc "Takes the part of a result that `Brama.Outcome.Lazy.part/1` gives."
  @spec check(term(), Status.t()) :: term()
  def check(%module{}, status) when module in @types, do: warn(module, status)
  def check(_part, _status), do: :ok

  defp warn(type, status) do
    if Settings.get().warn_unseen and Log.first?({__MODULE__, type}) do
      Log.write(
        :warning,
        "a call of the circuit #{Status.label(status)} returns a #{inspect(type)}, whose " <>
          "failures do not count. Read or await it inside the guarded function, or use " <>
          "Brama.stream or Brama.acquire. `config :brama, warn_unseen: false` turns this off"
      )
    end
  end
end
