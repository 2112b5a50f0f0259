defmodule Brama.Transport.HTTP do
  @moduledoc false
  # JSON requests and server-sent events over HTTP/1.1.
  #
  # `:httpc` does not fit: it withholds a chunk that arrives with the headers, and queues requests
  # behind a stream.

  alias Brama.Error
  alias Brama.Base.{Clock, Settings, Wire}
  alias Brama.Transport.{Connection, Nodes, Pool}

  @type result :: {:ok, map()} | {:error, Error.t()}

  @max_bytes 64 * 1024 * 1024
  @no_head %{status: nil, framing: :until_closed, close: false}
  @not_applied ~w(NO_LEADER NO_ROOM OVERLOADED STOPPING NOT_CAUGHT_UP)

  @spec request(Nodes.t(), String.t(), String.t(), map() | nil, integer()) ::
          result()
  def request(endpoint, method, path, body, until) do
    case if(Clock.passed?(until),
           do: {:error, :no_time_left},
           else: Pool.checkout(endpoint, until)
         ) do
      {:ok, socket} -> exchange(socket, endpoint, encode(endpoint, method, path, body), until)
      {:error, cause} -> {:error, unreachable(endpoint, cause)}
    end
  end

  defp exchange(socket, endpoint, request, until) do
    with {:ok, head} <- start(socket, endpoint, request, until),
         {:ok, text} <- read_all(socket, head.framing, "", until) do
      if head.close, do: Connection.close(socket), else: Pool.checkin(endpoint, socket)

      case Wire.decode(text) do
        %{"header" => _} = response when head.status == 200 -> {:ok, response}
        other -> {:error, problem(endpoint, head.status, other || explanation(text))}
      end
    else
      {:error, cause} ->
        Connection.close(socket)
        {:error, %{unreachable(endpoint, cause) | maybe_applied: true}}
    end
  end

  @doc """
  Folds the messages of a stream into `state`, and returns why the stream has ended. It ends when
  `state.until` passes, so `fun` moves that deadline. With `nil` for it, the stream ends at once.
  """
  @spec stream(Nodes.t(), String.t(), map() | nil, map(), (map(), map() -> map())) ::
          {Error.t(), map()}
  def stream(endpoint, path, body, state, fun) do
    request = encode(endpoint, if(body, do: "POST", else: "GET"), path, body)

    result =
      with {:ok, socket} <- Connection.connect(endpoint, state.until) do
        result =
          with {:ok, head} <- start(socket, endpoint, request, state.until),
               do: follow(socket, head, "", state, fun)

        Connection.close(socket)
        result
      end

    case result do
      {:problem, status, json, state} -> {problem(endpoint, status, json), state}
      # A node that has answered can end a stream and still be up.
      {:ended, cause, state} -> {no_answer(endpoint, cause), state}
      {:error, cause} -> {unreachable(endpoint, cause), state}
    end
  end

  defp follow(_socket, _head, _buffer, %{until: nil} = state, _fun),
    do: {:ended, :no_current_quorum, state}

  defp follow(socket, %{status: 200} = head, buffer, state, fun) do
    case :binary.split(buffer, "\n") do
      ["data:" <> data, rest] ->
        case Wire.decode(data) do
          %{"status" => status, "title" => _} = json -> {:problem, status, json, state}
          nil -> {:ended, :invalid_json, state}
          message -> follow(socket, head, rest, fun.(message, state), fun)
        end

      [_other_field, rest] ->
        follow(socket, head, rest, state, fun)

      [_] ->
        case read_more(socket, head.framing, buffer, state.until) do
          {:ok, buffer, framing} -> follow(socket, %{head | framing: framing}, buffer, state, fun)
          {:error, cause} -> {:ended, cause, state}
        end
    end
  end

  defp follow(socket, head, buffer, state, _fun) do
    with {:ok, text} <- read_all(socket, head.framing, buffer, state.until),
         do: {:problem, head.status, Wire.decode(text) || explanation(text), state}
  end

  defp encode(endpoint, method, path, body) do
    text = if body, do: Wire.encode(body), else: ""

    [
      "#{method} #{path} HTTP/1.1\r\nHost: #{authority(endpoint)}\r\n",
      authorization(Settings.get().token),
      "Content-Type: application/json\r\nContent-Length: #{byte_size(text)}\r\n\r\n",
      text
    ]
  end

  defp authorization(nil), do: []

  defp authorization(read_token) do
    case read_token.() do
      {:ok, token} ->
        ["Authorization: Bearer ", String.split(token), "\r\n"]

      {:error, cause} ->
        Brama.Log.warning("cannot read the token file: #{:file.format_error(cause)}")
        []
    end
  end

  defp start(socket, endpoint, request, until) do
    Nodes.await(endpoint, :answer)

    with :ok <- Connection.write(socket, request),
         {:ok, head} <- read_head(socket, @no_head, until) do
      Nodes.note(endpoint, :answered)
      {:ok, head}
    end
  end

  defp read_head(socket, head, until) do
    case Connection.read(socket, if(head.status, do: :httph_bin, else: :http_bin), 0, until) do
      {:ok, {:http_response, _, status, _}} ->
        read_head(socket, %{head | status: status}, until)

      {:ok, {:http_header, _, name, _, value}} ->
        read_head(socket, header(head, name, value), until)

      {:ok, :http_eoh} when head.status in 100..199 ->
        read_head(socket, @no_head, until)

      {:ok, :http_eoh} ->
        {:ok, head}

      {:ok, _} ->
        {:error, :not_plain_http}

      {:error, cause} ->
        {:error, cause}
    end
  end

  defp header(head, :"Transfer-Encoding", _), do: %{head | framing: :chunked}
  defp header(head, :"Content-Length", text), do: %{head | framing: size(text, 10)}
  defp header(head, :Connection, value), do: %{head | close: String.downcase(value) == "close"}
  defp header(head, _name, _value), do: head

  # A framing is `:chunked`, `:until_closed`, the result of `size/2`, or `{:ok, 0}` at the end.
  defp read_all(_socket, {:ok, 0}, text, _until), do: {:ok, text}

  defp read_all(socket, framing, text, until) do
    with {:ok, text, framing} <- read_more(socket, framing, text, until),
         do: read_all(socket, framing, text, until)
  end

  defp read_more(_socket, _framing, text, _until) when byte_size(text) > @max_bytes,
    do: {:error, :too_large}

  defp read_more(_socket, {:ok, 0}, _text, _until), do: {:error, :closed}

  defp read_more(socket, :chunked, text, until) do
    with {:ok, line} <- Connection.read(socket, :line, 0, until),
         {:ok, size} <- size(line, 16),
         {:ok, chunk} <- Connection.read(socket, :raw, size + 2, until),
         do:
           {:ok, text <> binary_part(chunk, 0, size), if(size == 0, do: {:ok, 0}, else: :chunked)}
  end

  defp read_more(socket, :until_closed, text, until) do
    case Connection.read(socket, :raw, 0, until) do
      {:ok, data} -> {:ok, text <> data, :until_closed}
      {:error, :closed} -> {:ok, text, {:ok, 0}}
      {:error, cause} -> {:error, cause}
    end
  end

  defp read_more(socket, length, text, until) do
    with {:ok, size} <- length,
         {:ok, data} <- Connection.read(socket, :raw, size, until),
         do: {:ok, text <> data, {:ok, 0}}
  end

  defp size(text, base) do
    case Integer.parse(text, base) do
      {size, _} when size in 0..@max_bytes -> {:ok, size}
      _ -> {:error, :invalid_length}
    end
  end

  # A node with TLS explains in plain text that it needs it.
  defp explanation(text) do
    line = Brama.Base.Text.redacted(text)
    if line != "" and not String.starts_with?(line, "<"), do: %{"detail" => line}
  end

  defp problem(endpoint, status, _json) when status < 400,
    do: %{unreachable(endpoint, :not_a_brama_node) | maybe_applied: true}

  defp problem(endpoint, status, json) do
    detail = Brama.Base.Text.of(json["detail"] || "no details")

    %Error{
      reason: json["reason"] || "UNREACHABLE",
      message: "#{authority(endpoint)} answered #{status}: #{detail}",
      status: status,
      maybe_applied: status >= 500 and json["reason"] not in @not_applied
    }
  end

  defp unreachable(endpoint, cause) do
    cond do
      cause == :no_time_left -> :ok
      cause == :timeout -> Nodes.note(endpoint, :silent)
      true -> Nodes.note(endpoint, :failed)
    end

    no_answer(endpoint, cause)
  end

  defp no_answer(endpoint, cause) do
    %Error{
      reason: "UNREACHABLE",
      message: "no answer from #{authority(endpoint)}: #{inspect(cause)}"
    }
  end

  defp authority(%{host: host, port: port}),
    do: if(host =~ ":", do: "[#{host}]:#{port}", else: "#{host}:#{port}")
end
