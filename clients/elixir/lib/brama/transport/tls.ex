defmodule Brama.Transport.TLS do
  @moduledoc false
  # How the client verifies a node, and which certificate it shows.

  alias Brama.Base.Settings

  @doc "The options of `:ssl.connect/4` for an endpoint. Raises on a system without certificates."
  @spec options(String.t()) :: keyword()
  def options(host) do
    # The certificate must have this name, or else the address.
    name =
      case :inet.parse_address(to_charlist(host)) do
        {:ok, _} -> []
        {:error, _} -> [server_name_indication: to_charlist(host)]
      end

    files = Settings.get().tls
    roots = if files[:cacertfile], do: [], else: [cacerts: :public_key.cacerts_get()]
    wildcards = [match_fun: :public_key.pkix_verify_hostname_match_fun(:https)]

    [verify: :verify_peer, customize_hostname_check: wildcards, log_level: :error] ++
      name ++ roots ++ files
  end
end
