defmodule Brama.Base.Settings do
  @moduledoc false
  # The settings of the client, read at its start. Application configuration precedes variables.

  require Logger

  alias Brama.Base.Wire

  # The metadata of a log line are public, so they do not follow the module's name.
  @log_source [mfa: {Brama.Settings, :load!, 0}]
  @version Mix.Project.config()[:version]
  @units Map.new(
           for {ms, names} <- [
                 {1, ~w(ms msec millis)},
                 {1_000, ~w(s sec secs second seconds)},
                 {60_000, ~w(m min mins minute minutes)}
               ],
               name <- names,
               do: {name, ms}
         )

  @spec get() :: map()
  def get, do: :persistent_term.get(__MODULE__)

  @doc "Raises `Brama.Error` if a setting is invalid."
  @spec load!() :: :ok
  def load! do
    standalone = flag(:standalone, false)
    addresses = if standalone, do: [], else: addresses(setting(:endpoints))

    if addresses == [] and not standalone do
      Logger.warning(
        "Brama: no endpoints are set, so this VM shares its circuits with nobody. " <>
          "Set BRAMA_ENDPOINTS, or `config :brama, standalone: true`.",
        @log_source
      )
    end

    settings = %{
      standalone: addresses == [],
      names_service: addresses != [] and service() != nil,
      stream: flag(:stream, true),
      warn_unseen: flag(:warn_unseen, true),
      reasons: reasons(setting(:reasons)),
      call_options: call_options(),
      timeout: duration(:timeout, setting(:timeout) || 5_000),
      acquire_timeout: duration(:acquire_timeout, config(:acquire_timeout, 1_000)),
      report_interval: duration(:report_interval, config(:report_interval, 1_000)),
      unreachable_after: duration(:unreachable_after, config(:unreachable_after, 3_000)),
      on_unreachable: on_unreachable(config(:on_unreachable, :local))
    }

    :persistent_term.put(__MODULE__, Map.merge(settings, connection(addresses)))
  end

  defp connection([]), do: %{}

  defp connection(addresses) do
    # One file can have both the certificate and its key.
    files = [cacertfile: file(:ca), certfile: file(:cert), keyfile: file(:key) || file(:cert)]
    files = for {option, path} <- files, path, do: {option, to_charlist(path)}
    if files[:keyfile] && !files[:certfile], do: invalid!("key needs cert")
    endpoints = Enum.map(addresses, &endpoint(&1, files != []))
    token = token()

    if token && Enum.any?(endpoints, &(&1.scheme == "http" and not loopback?(&1.host))),
      do: invalid!("a token needs encryption: set BRAMA_CA, or use endpoints with https://")

    %{
      endpoints: Enum.shuffle(endpoints),
      tls: files,
      token: token,
      client: client()
    }
  end

  defp addresses(text) when is_binary(text), do: String.split(text, [",", " "], trim: true)
  defp addresses(list), do: List.wrap(list)

  defp endpoint(address, _tls?) when not is_binary(address),
    do: invalid!("endpoints must be strings, got #{inspect(address)}")

  defp endpoint(address, tls?) do
    case URI.new(if address =~ "://", do: address, else: "//" <> address) do
      {:ok, %URI{scheme: scheme, host: <<_, _::binary>>, port: port, path: path} = uri}
      when scheme in [nil, "http", "https"] and port in 1..65_535 and path in [nil, "/"] ->
        %{uri | scheme: if(tls?, do: "https", else: scheme || "http")}

      _ ->
        invalid!("the endpoint #{inspect(address)} must be HOST:PORT or https://HOST:PORT")
    end
  end

  defp loopback?(host), do: host in ["localhost", "::1"] or host =~ ~r/^127(\.\d+){3}$/

  # A function, so that a rotated file is read again and no crash report shows the token.
  defp token do
    path = if config(:token, nil) == nil, do: file(:token_file)
    text = setting(:token)

    cond do
      path -> fn -> File.read(path) end
      text == nil -> nil
      is_binary(text) -> fn -> {:ok, text} end
      true -> invalid!("token must be a string")
    end
  end

  defp client do
    {:ok, host} = :inet.gethostname()

    %{
      instance: Wire.random_id(),
      service: Brama.Base.Text.of(service() || System.get_env("RELEASE_NAME", "elixir")),
      host: to_string(host),
      pid: String.to_integer(System.pid()),
      version: "elixir/" <> @version
    }
  end

  defp service, do: with(name when is_list(name) <- setting(:service), do: to_string(name))

  defp file(key) do
    with path when path != nil <- setting(key) do
      if not (is_binary(path) or is_list(path)), do: invalid!("#{key} must be a path")

      case File.read(path) do
        {:ok, _} -> Path.expand(path)
        {:error, cause} -> invalid!("cannot read #{key} #{path}: #{:file.format_error(cause)}")
      end
    end
  end

  defp duration(_key, ms) when is_integer(ms) and ms > 0, do: ms

  defp duration(key, value) do
    case is_binary(value) and sum_parts(String.trim(value)) do
      ms when is_number(ms) and ms > 0 -> ceil(ms)
      _ -> invalid!(~s(#{key} must be milliseconds or a text like "5s", got #{inspect(value)}))
    end
  end

  # Reads texts like "1m 30s". A number without a unit is milliseconds.
  defp sum_parts(""), do: 0

  defp sum_parts(text) do
    with {number, rest} when number >= 0 <- Float.parse(text),
         [_, unit, rest] = Regex.run(~r/^ *([a-z]*) *(.*)$/s, rest),
         ms when ms != nil <- if(unit <> rest == "", do: 1, else: @units[unit]),
         others when is_number(others) <- sum_parts(rest),
         do: number * ms + others
  end

  defp flag(key, default) do
    case {config(key, nil), variable(key)} do
      {flag, _} when is_boolean(flag) -> flag
      {nil, text} when text in ["1", "true"] -> true
      {nil, text} when text in ["0", "false"] -> false
      {nil, _} -> default
      {other, _} -> invalid!("#{key} must be true or false, got #{inspect(other)}")
    end
  end

  defp reasons(choice) when choice in [:text, "text"], do: :text
  defp reasons(choice) when choice in [nil, :type, "type"], do: :type
  defp reasons(other), do: invalid!("reasons must be :text or :type, got #{inspect(other)}")

  # In the application's configuration, `timeout` limits requests, not calls.
  defp call_options do
    opts =
      Keyword.take(Application.get_all_env(:brama), Brama.Base.CallOptions.names() -- [:timeout])

    with {:error, error} <- Brama.Base.CallOptions.check(opts), do: raise(error)
    Brama.Base.CallOptions.merge(%{}, opts)
  end

  defp on_unreachable(choice) when choice in [:local, :allow, :reject], do: choice
  defp on_unreachable(_), do: invalid!("on_unreachable must be :local, :allow or :reject")

  defp setting(key) do
    with "" <- config(key, nil) || variable(key), do: nil
  end

  defp variable(key), do: System.get_env(String.upcase("brama_#{key}"))

  defp config(key, default), do: Application.get_env(:brama, key, default)

  @spec invalid!(String.t()) :: no_return()
  defp invalid!(message), do: raise(Brama.Error.invalid(message))
end
