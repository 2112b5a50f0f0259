defmodule Brama.Outcome.Facts.Shape do
  @moduledoc false
  # Where the errors of common libraries keep their facts. Each function reads one term, which can
  # be anything.

  alias Brama.Base.Settings
  alias Brama.Outcome.Failure
  alias Brama.Outcome.Facts.{Databases, Headers}

  # A parsed body has texts as keys.
  both = &Enum.flat_map(&1, fn name -> [String.to_atom(name), name] end)

  @responses ~w(response http_response env extra meta)a
  @causes ~w(reason cause term original exception error errors hackney_reason kind)a ++ @responses
  @bodies ~w(body response_body resp_body)a
  @parts @responses ++ both.(~w(raw_error raw data error Error errors details))
  @statuses both.(~w(http_status http_status_code http_code status_code statusCode status))
  # The most specific comes first.
  @codes both.(~w(code Code error_code errorCode __type reason type error_type status error))
  @ranks Map.new(Enum.with_index(@codes), fn {key, index} -> {key, div(index, 2)} end)
  @times for {name, ms} <- [{"retry_after_ms", 1}, {"retry_after", 1_000}],
             key <- both.([name]),
             do: {key, ms}

  # The tags of tuples in which a number is an HTTP status.
  @tags ~w(ok error http http_error http_status status status_code bad_status unexpected_status
           api_error client_error server_error request_failed response unexpected_response)a
  @timeouts ~w(timeout etimedout connect_timeout recv_timeout req_timedout api_timeout_error
               sse_timeout_error)a
  @network ~w(econnrefused econnreset econnaborted ehostunreach ehostdown enetunreach enetdown epipe
              nxdomain closed socket_closed_remotely api_connection_error)a
  @general [RuntimeError, ArgumentError, ErlangError, MatchError, KeyError] ++
             [CaseClauseError, WithClauseError, FunctionClauseError]
  @width 8
  @max_type_bytes 128
  @max_transaction_items 100
  @max_body 8_192

  @doc """
  Makes a map of the tuples of `:httpc`, hackney, ExAws and programs. The status `:none` marks an
  answer of the dependency that has only a code.
  """
  @spec normalize(term()) :: term()
  def normalize(%{__struct__: GRPC.RPCError, status: 4}), do: :timeout

  def normalize(%{__struct__: GRPC.RPCError, status: code} = error) when code in 0..16,
    do: %{http_status: :none, code: Failure.class(error), cause: Map.get(error, :cause)}

  def normalize({{_version, status, _phrase}, headers, body}) when status in 100..599,
    do: %{status: status, headers: headers, body: body}

  def normalize({tag, status, headers, body}) when tag in @tags and status in 100..599,
    do: %{status: status, headers: headers, body: body}

  def normalize({tag, status, body}) when tag in @tags and status in 300..599,
    do: %{status: status, body: body}

  def normalize({tag, status}) when tag in @tags and status in 300..599, do: %{status: status}

  def normalize({status, body}) when status in 400..599 and not is_number(body),
    do: %{status: status, body: body}

  def normalize({:aws_unhandled, code, message, body}), do: normalize({code, message, body})

  def normalize({"TransactionCanceledException" = code, _message, details}) do
    body = if is_list(details), do: %{"CancellationReasons" => details}, else: details
    %{http_status: :none, code: code, body: body}
  end

  def normalize({code, message, _details}) when is_binary(code), do: normalize({code, message})

  def normalize({<<first, _::binary>> = code, message})
      when first in ?A..?Z and is_binary(message) do
    if String.ends_with?(code, "Exception"),
      do: %{http_status: :none, code: code},
      else: %{code: code}
  end

  def normalize(term), do: Databases.normalize(term)

  @doc "The arguments in an exit or in a stack trace are no causes, and neither are tags."
  @spec causes(term()) :: [term()]
  def causes(%{} = error), do: values(error, @causes)

  def causes(call)
      when is_atom(elem(call, 0)) and is_atom(elem(call, 1)) and is_list(elem(call, 2)),
      do: []

  def causes(tuple) when tuple_size(tuple) in 1..@width,
    do: with([tag | rest] when is_atom(tag) <- Tuple.to_list(tuple), do: rest)

  def causes(_term), do: []

  @doc "Whether a normalized term is an exception with only a message, so its type says all."
  @spec bare?(term()) :: boolean()
  def bare?(term), do: is_exception(term) and is_map_key(term, :message) and map_size(term) == 3

  @doc "Whether a normalized term is an error by itself."
  @spec error?(term()) :: boolean()
  def error?(term), do: is_exception(term) or status(term) != nil

  @doc "The name of an exception, unless it is a general one."
  @spec type(term()) :: String.t() | nil
  def type(%module{__exception__: true}) when module not in @general do
    name = with "Elixir." <> name <- Atom.to_string(module), do: name
    if byte_size(name) <= @max_type_bytes, do: name
  end

  def type(_term), do: nil

  @spec parts(term()) :: [map()]
  def parts(%{} = error) do
    for value <- values(error, @parts) ++ Enum.map(values(error, @bodies), &parse/1),
        %{} = part <- [value | first(value, @width)],
        do: part
  end

  def parts(_term), do: []

  @doc "The status of the error, that of its response, or else its SQLSTATE."
  @spec status(term()) :: 100..599 | :none | String.t() | nil
  def status(%{} = error),
    do:
      own_status(error) || Enum.find_value(values(error, @responses), &own_status/1) ||
        Databases.sqlstate(error)

  def status(_term), do: nil

  defp own_status(%{http_status: :none}), do: :none
  defp own_status(%{"kind" => "Status", "code" => code}) when code in 400..599, do: code

  # A low number without headers can be the exit status of a program.
  defp own_status(%{} = error) do
    lowest = if headers(error), do: 100, else: 300
    Enum.find(values(error, @statuses), &(is_integer(&1) and &1 >= lowest and &1 <= 599))
  end

  defp own_status(_term), do: nil

  @spec trouble(term()) :: :timeout | :network | nil
  def trouble(reason) when reason in @timeouts, do: :timeout
  def trouble(reason) when reason in @network, do: :network
  def trouble({:timeout, {_module, _function, _arguments}}), do: :timeout
  def trouble({tag, _details}) when tag in [:failed_connect, :tls_alert], do: :network

  def trouble(%module{} = error) do
    name = Atom.to_string(module)

    cond do
      String.ends_with?(name, ["Timeout", "TimeoutError"]) ->
        :timeout

      String.ends_with?(name, ["TransportError", "ConnectionError"]) and status(error) == nil ->
        if Map.get(error, :reason) not in @timeouts, do: :network

      true ->
        nil
    end
  end

  def trouble(_term), do: nil

  @doc "The texts that can be codes, each with its rank."
  @spec codes(term()) :: [{integer(), binary()}]
  def codes(%{} = part) do
    header = Headers.get(headers(part), ["x-amzn-errortype", "x-ms-error-code"])

    reasons =
      for %{"Code" => code} <- first(Map.get(part, "CancellationReasons"), @max_transaction_items),
          is_binary(code) and code != "None",
          do: {-1, code}

    reasons ++
      for {key, value} <- [{:code, header} | Map.to_list(Map.take(part, @codes))],
          code = code(key, value),
          do: {@ranks[key], code}
  end

  def codes(_term), do: []

  defp code(_key, atom) when atom in [nil, true, false] or atom in @timeouts or atom in @network,
    do: nil

  defp code(_key, atom) when is_atom(atom), do: Atom.to_string(atom)

  # AWS writes `namespace#Code:http://address`.
  defp code(key, text)
       when key in [:code, :__type, "__type"] and byte_size(text) <= 256 and is_binary(text),
       do: text |> :binary.split(":http") |> hd() |> :binary.split("#") |> List.last()

  defp code(_key, text), do: if(is_binary(text), do: text)

  @spec plain_name(module()) :: String.t()
  def plain_name(module), do: module |> Atom.to_string() |> String.split(".") |> List.last()

  @spec headers(term()) :: term()
  def headers(%{headers: headers}), do: headers
  def headers(%{response_headers: headers}), do: headers
  def headers(_term), do: nil

  @spec retry_after(term()) :: non_neg_integer() | nil
  def retry_after(%{} = part) do
    Enum.find_value(@times, fn {key, unit} ->
      with 0 <- Headers.duration(Map.get(part, key), unit), do: nil
    end)
  end

  def retry_after(_term), do: nil

  defp parse([char | _] = body) when char in ~c"{<", do: parse(Headers.text(body, @max_body))

  defp parse("{" <> _ = body) when byte_size(body) <= @max_body do
    with %{standalone: false} <- Settings.get(), {:ok, parsed} <- JSON.decode(body) do
      parsed
    else
      _ -> nil
    end
  rescue
    # The decoder raises for a number that is too large.
    _ -> nil
  end

  defp parse("<" <> _ = body) do
    with [_, rest] <- :binary.split(binary_slice(body, 0, @max_body), "<Code>"),
         [code, _] <- :binary.split(rest, "</Code>"),
         do: %{code: code}
  end

  defp parse(body), do: body

  defp values(map, [key | keys]) do
    case map do
      %{^key => value} when value != nil -> [value | values(map, keys)]
      _ -> values(map, keys)
    end
  end

  defp values(_map, []), do: []

  @doc "The first elements of a list, which can be improper. Any other term has none."
  @spec first(term(), integer()) :: [term()]
  def first([head | rest], left) when left > 0, do: [head | first(rest, left - 1)]
  def first(_rest, _left), do: []
end
