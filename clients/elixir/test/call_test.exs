defmodule Brama.CallTest do
  # What a guarded call counts as.
  use ExUnit.Case, parameterize: [%{mode: :standalone}, %{mode: :cluster}]

  import Brama.TestHelpers
  import Brama.TestNode
  import ExUnit.CaptureLog

  defmodule Hostile do
    defexception []
    @impl true
    def message(_), do: throw(:from_message)
  end

  setup %{mode: mode} do
    {:ok, _} = restart_client(mode)
    without_stalls()
    forward_telemetry([[:brama, :call, :stop]])
    on_exit(fn -> :ok = reset() end)
  end

  test "calls inside a probe share it, also in its tasks, and no others do" do
    Brama.register("pay")
    set_state("pay", :half_open)
    inner = fn -> Brama.call("pay", fn -> {:error, :inner} end) end
    {:ok, stranger} = Agent.start_link(fn -> nil end)

    probe = fn ->
      assert inner.() == {:error, :inner}
      assert Task.await(Task.async(inner), :infinity) == {:error, :inner}
      assert Brama.available?("pay") and Brama.success("pay") == :ok
      assert {:error, %{state: :half_open}} = Agent.get(stranger, fn _ -> inner.() end, :infinity)
      {:ok, :paid}
    end

    assert Brama.call("pay", probe, timeout: 600_000) == {:ok, :paid}
    assert {:ok, %{state: :closed}} = Brama.status("pay")
  end

  test "a probe without an error closes the circuit" do
    Brama.register("mail")

    for {result, opts, state} <- [
          {:ok, [], :closed},
          {[1, 2], [], :closed},
          {:error, [], :half_open},
          {{:deny, 100}, [], :half_open},
          {:ok, [error_handler: fn _ -> :ignore end], :half_open}
        ] do
      set_state("mail", :half_open)
      eventually(fn -> Brama.call("mail", fn -> result end, opts) == result end)
      assert {:ok, %{state: ^state}} = Brama.status("mail")
    end
  end

  test ":ok ends a run of failures" do
    for _ <- 1..6, result <- [{:error, :down}, :ok], do: Brama.call("mail", fn -> result end)
    assert {:ok, %{state: :closed, failure_count: 0}} = Brama.status("mail")
  end

  test "timeout ends a hanging call, and leaves no message" do
    Process.flag(:trap_exit, true)
    Brama.register("pay", max_attempts: 1, timeout: 20)
    assert Brama.call("pay", &hang/0) == {:error, :timeout}
    assert {:ok, %{state: :open, reason: :timeout}} = Brama.status("pay")
    assert catch_throw(Brama.call("other", fn -> throw(:ball) end, timeout: 600_000)) == :ball
    refute_received {:EXIT, _, _}
  end

  test "with timeout, the function shares the process dictionary" do
    Enum.each([tenant: "eu", old: true], fn {key, value} -> Process.put(key, value) end)

    work = fn ->
      Process.put(:written, 1)
      Process.put(:table, :ets.new(:table, []))
      Process.delete(:old)
      throw(Process.get(:tenant))
    end

    assert catch_throw(Brama.call("pay", work, timeout: 600_000)) == "eu"
    assert Enum.map([:written, :table, :old], &Process.get/1) == [1, nil, nil]
  end

  test "a call after a timeout does not repeat its random numbers" do
    test = self()
    :rand.uniform()
    work = fn -> send(test, {:drawn, :rand.uniform()}) && hang() end

    draw = fn ->
      Brama.call("pay", work, timeout: 20, max_attempts: nil)
      receive do: ({:drawn, number} -> number), after: (0 -> nil)
    end

    assert eventually(draw) != eventually(draw)
  end

  test "a rule for the error's type precedes its class", %{mode: mode} do
    ignored = %{ignored: true}
    rules = %{"etimedout" => ignored, "Brama.Error" => ignored, "14" => %{max_attempts: 2}}

    for connected? <- Enum.uniq([mode == :cluster, false]) do
      if not connected?, do: restart_client(mode, endpoints: "127.0.0.1:#{refusing_port()}")
      Brama.register("pay", policy: %{classes: %{rules: rules}})

      for {error, opts, outcome} <- [
            {%{reason: :etimedout}, [], :ignored},
            {%Brama.Error{status: 404}, [], :ignored},
            {%Brama.Error{status: 404}, [classify: & &1.status], :failure},
            {%{__struct__: GRPC.RPCError, status: 14}, [], :failure},
            {%{__struct__: GRPC.RPCError, status: 14}, [], :failure},
            {:down, [], :rejected}
          ] do
        Brama.call("pay", fn -> {:error, error} end, opts)
        assert {error, outcome()} == {error, outcome}
      end

      restart_client(mode)
      reset("pay")
    end
  end

  test "a rule that ignores a status or its range wins over one for the type" do
    for range <- ["404", "4xx"] do
      rules = %{range => %{ignored: true}, "Brama.Error" => %{max_attempts: 1}}
      Brama.register(range, policy: %{classes: %{rules: rules}})

      for {status, outcome} <- [{404, :ignored}, {500, :failure}, {404, :rejected}] do
        Brama.call(range, fn -> {:error, %Brama.Error{status: status}} end)
        assert outcome() == outcome
      end
    end
  end

  test "the timeout of a pool is ignored only if a call has succeeded meanwhile" do
    Brama.register("db", max_attempts: 1)
    pool = spawn_link(&hang/0)
    # The request of `:poolboy.checkout/3`.
    checkout = fn -> :gen_server.call(pool, {:checkout, make_ref(), true}, 1) end

    for succeed <- [
          fn -> Brama.call("db", fn -> :ok end) end,
          fn -> Brama.success("db", metadata: %{path: "through the circuit's process"}) end
        ] do
      catch_exit(Brama.call("db", fn -> Process.sleep(2) && succeed.() && checkout.() end))
      assert {outcome(), outcome()} == {:success, :ignored}
    end

    catch_exit(Brama.call("db", checkout))
    assert outcome() == :failure
    assert {:ok, %{state: :open}} = Brama.status("db")
  end

  test "a killed call is ignored, except after the drop limit" do
    Brama.register("pay", max_attempts: 1)
    assert killed([]) == :ignored
    assert killed(drop_limit: 600_000) == :ignored
    assert killed(drop_limit: 1) == :failure
    assert {:ok, %{state: :open}} = Brama.status("pay")
  end

  test "a call whose Task.await times out is a failure" do
    Brama.register("pay")
    test = self()

    spawn(fn ->
      owner = self()
      task = Task.async(fn -> Brama.call("pay", fn -> send(owner, test) && hang() end) end)
      receive do: (^test -> :ok)
      # The exit of a process that is not monitored yet has no reason.
      :sys.get_state(Brama.Callers, :infinity)
      Task.await(task, 10)
    end)

    assert outcome() == :failure
  end

  test "the crash of an inner task is a failure, and that of the owner is none" do
    Brama.register("pay")

    crash = fn ->
      # The exit of a process that is not monitored yet has no reason.
      :sys.get_state(Brama.Callers, :infinity)
      Task.await(Task.async(fn -> raise "SECRET" end))
    end

    spawn(fn -> Brama.call("pay", crash) end)
    assert outcome() == :failure
    assert {:ok, %{reason: "the calling process has crashed: RuntimeError"}} = Brama.status("pay")

    spawn(fn ->
      owner = self()
      Task.async(fn -> Brama.call("pay", fn -> send(owner, :began) && hang() end) end)
      receive do: (:began -> exit(:bug))
    end)

    assert outcome() == :ignored
  end

  test "rejections by other circuits and the caller's mistakes are ignored" do
    url = ~c"http://127.0.0.1:#{refusing_port()}"
    Brama.register("open")
    Brama.open_circuit!("open")
    rejected = Brama.call("open", &flunk/0)
    assert outcome() == :rejected

    for work <- [
          fn -> rejected end,
          fn -> {:error, {:step, [{:ok, 1}, rejected]}} end,
          fn -> {:error, {:fuse_blown, :search}} end,
          fn -> :httpc.request(:get, {url, [{~c"a", :no_text}]}, [], []) end,
          fn -> :httpc.request(:get, {url ++ ~c"/a b", []}, [], []) end
        ] do
      result = Brama.call("pay", work)
      assert {result, outcome()} == {result, :ignored}
    end

    assert_raise MatchError, fn -> Brama.call("pay", fn -> {:ok, _} = rejected end) end
    assert outcome() == :ignored
  end

  test "a rejected caller gets the term, or the text without secrets that the program has chosen" do
    for {error, reason, text} <- [
          {{:http, 503}, {:http, 503}, "{:http, 503}"},
          {:down, :down, "down"},
          {"password=SECRET", "password=***", "password=***"},
          {%{password: "SECRET"}, "%{password: ***}", "%{password: ***}"},
          {%Brama.Error{message: "no", reason: "token=SECRET"}, "no", "no"}
        ] do
      Brama.register("pay", max_attempts: 1)
      Brama.call("pay", fn -> {:error, error} end)
      assert {:error, %{reason: ^reason, reason_text: ^text}} = Brama.call("pay", &flunk/0)
      reset("pay")
    end

    classify = fn code -> if code == 404, do: :ignore end
    Brama.register("own", max_attempts: 1, classify: classify, reason: &"#{&1} token=SECRET")

    for code <- [404, 500],
        do: assert(Brama.call("own", fn -> {:error, code} end) == {:error, code})

    assert {:error, %{reason: "500 token=***"}} = Brama.call("own", &flunk/0)
  end

  test "foreign code does not make the guard fail" do
    assert %Hostile{} = catch_error(Brama.call("pay", fn -> raise Hostile end))
    opts = [reason: &throw/1, classify: &exit/1]

    log =
      capture_log(fn ->
        {:error, "SECRET"} = Brama.call("pay", fn -> {:error, "SECRET"} end, opts)
      end)

    assert log =~ "option reason has failed"
    assert {:ok, %{failure_count: 2}} = Brama.status("pay")
  end

  test "an old available? does not hide the next failure" do
    Brama.register("pay")
    assert Brama.available?("pay")

    Task.await(
      Task.async(fn -> for state <- [:open, :closed], do: set_state("pay", state) end),
      :infinity
    )

    Brama.failure("pay")
    assert {:ok, %{failure_count: 1}} = Brama.status("pay")
  end

  defp killed(opts) do
    test = self()
    pid = spawn(fn -> Brama.call("pay", fn -> send(test, :began) && hang() end, opts) end)
    assert_receive :began
    Process.sleep(5)
    Process.exit(pid, :kill)
    outcome()
  end

  defp hang, do: Process.sleep(:infinity)

  defp outcome do
    assert_receive {[:brama, :call, :stop], %{duration: _}, %{outcome: outcome}}
    outcome
  end
end
