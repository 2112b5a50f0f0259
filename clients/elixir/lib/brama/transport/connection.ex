defmodule Brama.Transport.Connection do
  @moduledoc false
  # A passive TCP or TLS connection, with deadlines.

  alias Brama.Base.Clock
  alias Brama.Transport.TLS

  @type t :: {:gen_tcp | :ssl, term()}

  # A header can have 64 KiB.
  @max_line 66 * 1024
  @options [:binary, active: false, nodelay: true, send_timeout: 2_000, send_timeout_close: true] ++
             [packet_size: @max_line]

  @spec connect(Brama.Transport.Nodes.t(), integer()) :: {:ok, t()} | {:error, term()}
  def connect(%{address: nil}, _until), do: {:error, :nxdomain}

  def connect(%{address: address} = node, until) do
    family = if tuple_size(address) == 4, do: :inet, else: :inet6

    {transport, tls} =
      if node.scheme == "https", do: {:ssl, TLS.options(node.host)}, else: {:gen_tcp, []}

    Brama.Transport.Nodes.await(node, :connection)

    with {:ok, socket} <-
           transport.connect(address, node.port, [family | @options] ++ tls, Clock.left(until)),
         do: {:ok, {transport, socket}}
  catch
    # For example, `TLS.options/1` raises on a system without certificates.
    _kind, cause -> {:error, cause}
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
    # Without this option, closing waits for a frozen node to take the unsent data.
    _ = :inet.setopts(socket, linger: {true, 0})
    :gen_tcp.close(socket)
  end
end
