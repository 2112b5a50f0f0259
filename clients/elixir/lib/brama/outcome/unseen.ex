defmodule Brama.Outcome.Unseen do
  @moduledoc false
  # Warns of a guarded call that returns work whose end the client cannot see, once for each type.
  # It also warns of a server's error in a response that no handler classifies.

  alias Brama.{Log, Status}
  alias Brama.Base.Settings

  @types [Stream, Task, Flow, GRPC.Client.Stream, HTTPoison.AsyncResponse] ++
           [Req.Response.Async, ReqLLM.StreamResponse] ++
           [Ecto.Query, Ecto.Multi, Ecto.Adapters.SQL.Stream, Ash.Query] ++
           [DBConnection.Stream, DBConnection.PrepareStream, Postgrex.Stream, Mongo.Stream]

  @spec check(term(), Status.t()) :: term()
  def check({:ok, result}, status), do: warn(in_response(result), status)
  def check(result, status), do: warn(in_response(result), status)

  @doc "Checks the result of a call without an `error_handler`."
  @spec check_response(term(), Status.t()) :: term()
  def check_response(result, status) do
    if type = failed_response(with({:ok, inner} <- result, do: inner)) do
      log({:response, type}, status, fn ->
        "a response (#{inspect(type)}) with a status from 500, which is no failure by default. " <>
          "Set `error_handler: &Brama.HTTP.error_handler/1`"
      end)
    end
  end

  defp failed_response(%{headers: _} = response)
       when response.status in 500..599
       when response.status_code in 500..599,
       do: Map.get(response, :__struct__, Map)

  defp failed_response({{_version, status, _phrase}, _, _}) when status in 500..599, do: :httpc
  defp failed_response({:ok, status, [_ | _], _body}) when status in 500..599, do: :hackney
  defp failed_response(_result), do: nil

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
    log(type, status, fn ->
      "a #{inspect(type)}, whose failures do not count. Read or await it inside the guarded " <>
        "function, or use Brama.acquire and Brama.release"
    end)
  end

  defp log(subject, status, describe) do
    if Settings.get().warn_unseen and Log.first?({__MODULE__, subject}) do
      Log.write(
        :warning,
        "a call of the circuit #{Status.label(status)} returns #{describe.()}. " <>
          "`config :brama, warn_unseen: false` turns this off"
      )
    end
  end
end
