defmodule Brama.Outcome.Unseen do
  @moduledoc false
  # Warns of a guarded call that returns work whose end the client cannot see, once for each type.

  alias Brama.{Log, Status}
  alias Brama.Base.Settings

  @queries [Ecto.Query, Ecto.Multi, Ecto.Adapters.SQL.Stream, Ash.Query] ++
             [DBConnection.Stream, DBConnection.PrepareStream, Postgrex.Stream, Mongo.Stream]
  @types [Stream, Task, Flow, GRPC.Client.Stream, HTTPoison.AsyncResponse] ++
           [Req.Response.Async, ReqLLM.StreamResponse] ++ @queries

  @doc "Whether the result is a query that has not run."
  @spec query?(term()) :: boolean()
  def query?({:ok, %module{}}), do: module in @queries
  def query?(%module{}), do: module in @queries
  def query?(_result), do: false

  @spec check(term(), Status.t()) :: term()
  def check({:ok, result}, status), do: warn(in_response(result), status)
  def check(result, status), do: warn(in_response(result), status)

  defp in_response(%{body: body}), do: type(body)
  defp in_response(%{body_stream: body}), do: type(body)
  defp in_response(result), do: type(result)

  defp type(%Stream{enum: %File.Stream{}}), do: nil
  defp type(%module{}) when module in @types, do: module

  # `Stream.resource/3` and `Task.async_stream/3` return functions.
  defp type(fun) when is_function(fun, 2) do
    {:module, module} = Function.info(fun, :module)
    if module in [Stream, Task, Task.Supervisor], do: Stream
  end

  defp type(_result), do: nil

  defp warn(nil, _status), do: :ok

  defp warn(type, status) do
    if Settings.get().warn_unseen and Log.first?({__MODULE__, type}) do
      Log.write(
        :warning,
        "a call of the circuit #{Status.label(status)} returns a #{inspect(type)}, whose " <>
          "failures do not count. Read or await it inside the guarded function, or use " <>
          "Brama.acquire and Brama.release. `config :brama, warn_unseen: false` turns this off"
      )
    end
  end
end
