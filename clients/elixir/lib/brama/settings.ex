defmodule Brama.Settings do
  @moduledoc false
  # The settings of the client, read at its start. Application configuration precedes variables.

  require Logger

  @version Mix.Project.config()[:version]
  @units %{"" => 1, "ms" => 1, "s" => 1_000, "m" => 60_000}

  @spec get() :: map()
  def get, do: :persistent_term.get(__MODULE__)

  @doc "Raises `Brama.Error` if a setting is invalid."
  @spec load!() :: :ok
  def load! do
    standalone = config(:standalone, false)
    addresses = if standalone, do: [], else: addresses(setting(:endpoints))

    if addresses == [] and not standalone do
      Logger.warning(
        "Brama: no endpoints are set, so this VM shares its circuits with nobody. " <>
          "Set BRAMA_ENDPOINTS, or `config :brama, standalone: true`."
      )
    end

    settings = %{
      standalone: addresses == [],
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
    files = [cacertfile: file(:ca), certfile: file(:cert), keyfile: file(:key)]
    files = for {option, path} <- files, path, do: {option, to_charlist(path)}
    if !files[:certfile] != !files[:keyfile], do: invalid!("set both cert and key, or neither")
    endpoints = Enum.map(addresses, &endpoint(&1, files != []))
    token = token()

    if token && Enum.any?(endpoints, &(&1.scheme == "http" and not loopback?(&1.host))),
      do: invalid!("a token needs encryption: set BRAMA_CA, or use endpoints with https://")

    %{
      endpoints: Enum.shuffle(endpoints),
      tls: files,
      token: token,
      json: json(),
      client: client()
    }
  end

  defp addresses(text) when is_binary(text), do: String.split(text, [",", " "], trim: true)
  defp addresses(list), do: List.wrap(list)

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

    cond do
      path -> fn -> File.read(path) end
      text = setting(:token) -> fn -> {:ok, text} end
      true -> nil
    end
  end

  defp json do
    candidates = if Version.match?(System.version(), ">= 1.18.0"), do: [JSON], else: [Jason]

    Enum.find(candidates, &Code.ensure_loaded?/1) ||
      invalid!("before Elixir 1.18, add :jason to the dependencies")
  end

  defp client do
    {:ok, host} = :inet.gethostname()

    %{
      instance: Brama.Cluster.random_id(),
      service: to_string(setting(:service) || System.get_env("RELEASE_NAME", "elixir")),
      host: to_string(host),
      version: "elixir/" <> @version
    }
  end

  defp file(key) do
    with path when path != nil <- setting(key) do
      case File.read(path) do
        {:ok, _} -> Path.expand(path)
        {:error, cause} -> invalid!("cannot read #{key} #{path}: #{:file.format_error(cause)}")
      end
    end
  end

  defp duration(_key, ms) when is_integer(ms) and ms > 0, do: ms

  defp duration(key, value) do
    case is_binary(value) and Float.parse(value) do
      {number, unit} when number > 0 and is_map_key(@units, unit) -> ceil(number * @units[unit])
      _ -> invalid!(~s(#{key} must be milliseconds or a text like "5s", got #{inspect(value)}))
    end
  end

  defp on_unreachable(choice) when choice in [:local, :allow, :reject], do: choice
  defp on_unreachable(_), do: invalid!("on_unreachable must be :local, :allow or :reject")

  defp setting(key) do
    with "" <- config(key, nil) || System.get_env(String.upcase("brama_#{key}")), do: nil
  end

  defp config(key, default), do: Application.get_env(:brama, key, default)

  @spec invalid!(String.t()) :: no_return()
  defp invalid!(message), do: raise(Brama.Error.invalid(message))
end
