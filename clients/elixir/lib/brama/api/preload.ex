defmodule Brama.API.Preload do
  @moduledoc false
  # Loads the code that gets the first view. Outside a release, the VM loads each module at its
  # first use. That would use up the wait of the first call, and make a healthy node look silent.

  alias Brama.Base.Settings

  @common [:calendar, :gen_tcp, :inet_tcp, :elixir_json, Integer, Stream.Reducers] ++
            [JSON, JSON.Encoder.Map, String.Chars.Integer, List.Chars.BitString]

  @doc "A module that this version of Elixir or OTP lacks is no error."
  @spec run() :: term()
  def run do
    %{endpoints: endpoints} = Settings.get()
    tls = if Enum.any?(endpoints, &(&1.scheme == "https")), do: tls_client(), else: []

    :code.ensure_modules_loaded(@common ++ modules(:brama) ++ tls)
  end

  defp tls_client do
    for module <- modules(:ssl) ++ modules(:public_key),
        name = Atom.to_string(module),
        String.starts_with?(name, ["ssl", "tls", "pub"]),
        not String.contains?(name, ["server", "dist"]),
        do: module
  end

  defp modules(application), do: Application.spec(application, :modules) || []
end
