defmodule Brama.TestNode do
  @moduledoc false
  # A node from `brama init`, with TLS and tokens, and the client's application for a test.

  @longest_wait 30_000
  # The node ends with its standard input, so also when this VM is killed.
  @serve ~S("$0" serve --config "$1/node1.toml" > "$1/log" 2>&1 & read _; kill -9 $!; rm -rf "$1")

  @spec start() :: term()
  def start do
    dir = Path.join(System.tmp_dir!(), "brama-elixir-" <> Brama.Base.Wire.random_id())
    # Below the ports that the system gives to outgoing connections, and those of `brama dev`.
    port = Enum.find(Enum.shuffle(7_500..9_980), &(reserve(&1) and reserve(&1 + 10)))
    {_, 0} = System.cmd(program(), ["init", dir, "--host", "127.0.0.1", "--port", "#{port}"])
    Port.open({:spawn_executable, "/bin/sh"}, args: ["-c", @serve, program(), dir])

    :persistent_term.put(__MODULE__,
      endpoints: "127.0.0.1:#{port}",
      ca: "#{dir}/ca.crt",
      token_file: "#{dir}/admin.token"
    )

    eventually(fn ->
      match?({_, 0}, brama(["register", "ready"])) or match?({_, 0}, brama(["status", "ready"]))
    end)
  end

  @spec settings() :: keyword()
  def settings, do: :persistent_term.get(__MODULE__)

  @spec variables() :: [{String.t(), String.t()}]
  def variables, do: for({key, value} <- settings(), do: {String.upcase("brama_#{key}"), value})

  @doc "A path that is removed with the node."
  @spec path(String.t()) :: String.t()
  def path(name), do: Path.join(Path.dirname(settings()[:ca]), name)

  @spec brama([String.t()]) :: {String.t(), integer()}
  def brama(args),
    do:
      System.cmd(program(), args ++ ["--timeout", "30s"],
        env: variables(),
        stderr_to_stdout: true
      )

  @spec restart_client(:standalone | :cluster | :unset, keyword()) ::
          {:ok, list()} | {:error, term()}
  def restart_client(mode, config \\ []) do
    _ = Application.stop(:brama)
    for {key, _} <- Application.get_all_env(:brama), do: Application.delete_env(:brama, key)

    long_timeouts = [
      timeout: @longest_wait,
      acquire_timeout: @longest_wait,
      unreachable_after: @longest_wait
    ]

    base = %{standalone: [standalone: true], cluster: settings() ++ long_timeouts, unset: []}
    Application.put_all_env(brama: Keyword.merge(base[mode], config))
    Application.ensure_all_started(:brama)
  end

  @doc "Until its next start, the client finds no stall. So it excuses no timeout."
  @spec without_stalls() :: :ok
  def without_stalls do
    :sys.suspend(Brama.Stalls, :infinity)
    # The first slot has the time at which the next tick is due.
    :atomics.put(:persistent_term.get(Brama.Base.Stalls), 1, Brama.Base.Clock.deadline(3_600_000))
  end

  @doc "Moves the rejections of siblings to the future, so that any cancellation follows at once."
  @spec delay_rejections(pid()) :: term()
  def delay_rejections(circuit) do
    later = fn {probe, at} -> {probe, at && at + 3_600_000} end

    :sys.replace_state(
      circuit,
      fn state -> update_in(state.admission.cancellations.rejected, &Map.new(&1, later)) end,
      :infinity
    )
  end

  @doc "A port that refuses connections while the calling process lives."
  @spec refusing_port() :: :inet.port_number()
  def refusing_port do
    {:ok, socket} = :socket.open(:inet, :stream)
    :ok = :socket.bind(socket, %{family: :inet, addr: :loopback, port: 0})
    {:ok, %{port: port}} = :socket.sockname(socket)
    port
  end

  @doc "Attaches a telemetry handler until the end of the test."
  @spec attach([[atom()]], function()) :: :ok
  def attach(events, handler) do
    :telemetry.attach_many(handler, events, handler, nil)
    ExUnit.Callbacks.on_exit(fn -> :telemetry.detach(handler) end)
  end

  @spec forward_telemetry([[atom()]]) :: :ok
  def forward_telemetry(events) do
    test = self()

    attach(events, fn event, measurements, metadata, _ ->
      send(test, {event, measurements, metadata})
    end)
  end

  @spec eventually((-> term()), integer()) :: term()
  def eventually(condition, until \\ Brama.Base.Clock.deadline(@longest_wait)) do
    with result when result in [nil, false] <- condition.() do
      if Brama.Base.Clock.passed?(until), do: raise("the condition did not come true")
      Process.sleep(20)
      eventually(condition, until)
    end
  end

  defp program, do: System.fetch_env!("BRAMA_BIN")

  # A UDP socket marks the port for other test runs, as in tests/conformance.
  defp reserve(port) do
    with {:ok, _mark} <- :gen_udp.open(port, ip: :loopback),
         {:ok, trial} <- :gen_tcp.listen(port, ip: :loopback) do
      :gen_tcp.close(trial) == :ok
    else
      {:error, _} -> false
    end
  end
end
