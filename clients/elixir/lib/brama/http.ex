defmodule Brama.HTTP do
  @moduledoc """
  Classifies HTTP responses, which most libraries return as `{:ok, response}` whatever their status.

      Brama.call("shop", fn -> Req.get(url, retry: false) end,
        error_handler: &Brama.HTTP.error_handler/1
      )
  """

  alias Brama.{Decorator, Outcome}
  alias Brama.Outcome.Facts.Headers

  @doc """
  The verdict for a result of `:httpc`, Req, Finch, Tesla, HTTPoison or hackney, also for the bare
  response of a function like `Req.get!`. It suits the option `:error_handler` and
  `Brama.release/2`.

  A 429 and each status from 500 are failures, with the status as their class and with their
  `Retry-After`. For an adaptive circuit, so is a 403 with that header. Other responses are
  successes. Any other result has the verdict of `Brama.Decorator.default_error_handler/1`.
  """
  @spec error_handler(term()) :: Outcome.verdict()
  def error_handler(result) do
    case response(with({:ok, inner} <- result, do: inner)) do
      {status, %{headers: headers} = response} when status == 429 or status in 500..599 ->
        {:failure, response, response: :failed, retry_after: Headers.retry_after(headers)}

      {403, response} ->
        if Headers.retry_after(response.headers),
          do: {:failure, response, response: :forbidden},
          else: :success

      {status, _response} when status in 100..499 ->
        :success

      _ ->
        Decorator.default_error_handler(result)
    end
  end

  defp response(%{status: status, headers: _} = response), do: {status, response}
  defp response(%{status_code: status, headers: _} = response), do: {status, response}
  # The responses of `:httpc`, also with `full_result: false`.
  defp response({{_version, status, _phrase}, headers, body}), do: response(status, headers, body)

  defp response({status, body}) when is_binary(body) or is_list(body),
    do: response(status, [], body)

  # The responses of hackney, also for `HEAD`.
  defp response({:ok, status, headers, body}), do: response(status, headers, body)
  defp response({:ok, status, headers}), do: response(status, headers, "")
  defp response(_other), do: nil

  defp response(status, headers, body),
    do: if(is_list(headers), do: {status, %{status: status, headers: headers, body: body}})
end
