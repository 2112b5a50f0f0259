defmodule Brama.Outcome.Response do
  @moduledoc false
  # Judges the responses of HTTP libraries, which most of them return whatever their status.

  alias Brama.Outcome
  alias Brama.Outcome.Facts.Headers

  @types [Req.Response, Finch.Response, Tesla.Env, HTTPoison.Response]

  @doc "The verdict for a response that its type or its tuple shows to be one, or `nil`."
  @spec of_known(term()) :: Outcome.verdict() | nil
  def of_known({:ok, inner}), do: if(known?(inner), do: verdict(inner))
  def of_known(result), do: if(known?(result), do: verdict(result))

  defp known?(%module{}), do: module in @types
  defp known?({{~c"HTTP/" ++ _, _status, _phrase}, _headers, _body}), do: true
  defp known?({:ok, status, headers, _body}), do: known?({:ok, status, headers})
  defp known?({:ok, _status, [{name, _value} | _]}), do: is_binary(name)
  defp known?(_result), do: false

  @doc "The verdict for a term that the program takes for a response, or `nil` if it is none."
  @spec verdict(term()) :: Outcome.verdict() | nil
  def verdict(term) do
    case parse(term) do
      {status, response} when status == 429 or status in 500..599 ->
        failure(response)

      {403, response} ->
        if Headers.retry_after(response.headers),
          do: {:failure, response, response: :forbidden},
          else: {:success, response: response}

      {status, response} when status in 400..499 ->
        {:success, response: response}

      {status, _response} when status in 100..399 ->
        :success

      _ ->
        nil
    end
  end

  @doc """
  Completes a verdict by what only the circuit knows. `rules` has `true` for each class whose
  failures a user's rule counts, and `false` for those that one ignores.
  """
  @spec for_circuit(Outcome.verdict(), boolean(), %{String.t() => boolean()}) :: Outcome.verdict()
  def for_circuit({:failure, response, [response: :forbidden]}, false = _adaptive?, rules),
    do: for_circuit({:success, response: response}, false, rules)

  def for_circuit({:success, [response: response]} = verdict, _adaptive?, rules) do
    if Map.get(rules, "#{status(response)}", rules["4xx"]), do: failure(response), else: verdict
  end

  def for_circuit(verdict, _adaptive?, _rules), do: verdict

  @doc "The status of the response in a verdict."
  @spec status(map()) :: term()
  def status(response), do: elem(parse(response), 0)

  defp failure(response),
    do:
      {:failure, response, response: :failed, retry_after: Headers.retry_after(response.headers)}

  defp parse(%{status: status, headers: _} = response), do: {status, response}
  defp parse(%{status_code: status, headers: _} = response), do: {status, response}
  # The responses of `:httpc`, also with `full_result: false`.
  defp parse({{_version, status, _phrase}, headers, body}), do: parse(status, headers, body)
  defp parse({status, body}) when is_binary(body) or is_list(body), do: parse(status, [], body)
  # The responses of hackney, also for `HEAD`.
  defp parse({:ok, status, headers, body}), do: parse(status, headers, body)
  defp parse({:ok, status, headers}), do: parse(status, headers, "")
  defp parse(_other), do: nil

  defp parse(status, headers, body),
    do: if(is_list(headers), do: {status, %{status: status, headers: headers, body: body}})
end
