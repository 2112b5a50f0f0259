defmodule Brama.Cluster.Socket do
  @moduledoc false
  # A passive TCP or TLS connection, with deadlines.

  alias Brama.{Clock, Settings}

  @type t :: {:gen_tcp | :ssl, term()}

  @options [:binary, active: false, nodelay: true, send_timeout: 2_000, send_timeout_close: true]

  @spec connect(URI.t(), integer()) :: {:ok, t()} | {:error, term()}
  def connect(endpoint, until) do
    name = to_charlist(endpoint.host)

    case :inet.parse_address(name) do
      {:ok, address} ->
        connect(endpoint, address, if(tuple_size(address) == 4, do: :inet, else: :inet6), until)

      {:error, _} ->
        with {:error, :nxdomain} <- connect(endpoint, name, :inet, until),
             do: connect(endpoint, name, :inet6, until)
    end
  end

  defp connect(endpoint, host, family, until) do
    {transport, tls} = if endpoint.scheme == "https", do: {:ssl, tls()}, else: {:gen_tcp, []}

    with {:ok, socket} <-
           transport.connect(host, endpoint.port, [family | @options] ++ tls, Clock.left(until)),
         do: {:ok, {transport, socket}}
  catch
    # For example an invalid host name, or a system without certificates.
    _kind, cause -> {:error, cause}
  end

  defp tls do
    files = Settings.get().tls
    roots = if files[:cacertfile], do: [], else: [cacerts: :public_key.cacerts_get()]
    wildcards = [match_fun: :public_key.pkix_verify_hostname_match_fun(:https)]

    [verify: :verify_peer, customize_hostname_check: wildcards, log_level: :error] ++
      roots ++ files
  end

  @spec write(t(), iodata()) :: :ok | {:error, term()}
  def write({transport, socket}, data), do: transport.send(socket, data)

  @doc "Reads one packet of a type of `:erlang.decode_packet/3`. `length` is for `:raw`."
  @spec read(t(), atom(), non_neg_integer(), integer()) :: {:ok, term()} | {:error, term()}
  def read({transport, socket}, packet, length, until) do
    options = if transport == :ssl, do: :ssl, else: :inet

    with :ok <- options.setopts(socket, packet: packet),
         do: transport.recv(socket, length, Clock.left(until))
  end

  @spec give(t(), pid()) :: :ok | {:error, term()}
  def give({transport, socket}, pid), do: transport.controlling_process(socket, pid)

  @spec close(t()) :: term()
  def close({:ssl, socket}), do: :ssl.close(socket, 0)

  def close({:gen_tcp, socket}) do
    # Otherwise it waits for a frozen node to take the unsent data.
    _ = :inet.setopts(socket, linger: {true, 0})
    :gen_tcp.close(socket)
  end
end
