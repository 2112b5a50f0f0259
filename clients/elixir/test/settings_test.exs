defmodule Brama.SettingsTest do
  use ExUnit.Case

  import Brama.TestNode
  import ExUnit.CaptureLog

  test "without endpoints it works alone and warns once" do
    log =
      capture_log(fn ->
        restart_client(:unset)
        for id <- ["a", "b"], do: assert(Brama.call(id, fn -> :done end) == :done)
      end)

    assert [_, _] = String.split(log, "no endpoints")
    refute capture_log(fn -> restart_client(:standalone) end) =~ "no endpoints"
  end

  test "an invalid setting names itself" do
    for {config, text} <- [
          {[endpoints: "localhost"], "HOST:PORT"},
          {[timeout: "soon"], "timeout must"},
          {[on_unreachable: :panic], "on_unreachable must"},
          {[standalone: "true"], "standalone must"},
          {[reasons: :none], "reasons must"},
          {[classify: :all], "classify must"},
          {[endpoints: settings()[:endpoints], token: {:system, "VAR"}], "token must"},
          {[endpoints: settings()[:endpoints], token: ~c"t"], "token must"},
          {[max_attempts: 0], "max_attempts must"},
          {[endpoints: settings()[:endpoints], ca: path("missing")], "cannot read ca"}
        ] do
      assert {:error, cause} = restart_client(:unset, config)
      assert inspect(cause) =~ text
    end
  end

  test "a time has the syntax of the command line" do
    for {text, ms} <- [{"250", 250}, {"1.5s", 1_500}, {"1m 30s", 90_000}, {"2 seconds", 2_000}] do
      restart_client(:standalone, timeout: text)
      assert Brama.Base.Settings.get().timeout == ms
    end
  end

  test "alone, it warns once of each option that needs a cluster" do
    restart_client(:standalone)
    opts = [adaptive: true, policy: %{half_open_successes: 2}]
    log = capture_log(fn -> for id <- ["a", "b"], do: {:ok, _} = Brama.register(id, opts) end)
    for name <- ["adaptive", "half_open_successes"], do: assert([_, _] = String.split(log, name))
  end

  test "a token leaves this machine only with TLS" do
    restart_client(:standalone)
    Application.stop(:brama)
    Application.put_all_env(brama: [standalone: false, endpoints: "node.invalid:1", token: "t"])
    assert_raise Brama.Error, ~r/needs encryption/, &Brama.Base.Settings.load!/0
  end

  test "the cleanup removes idle circuits without failures" do
    restart_client(:standalone, cleanup_interval: 10)
    Enum.each(["failing", "idle"], &Brama.register/1)
    Brama.failure("failing")
    Brama.success("idle")
    Brama.subscribe(events: [:connection_removed])
    Brama.configure(inactive_threshold: 1)
    assert_receive {:brama_event, %{connection: "idle"}}
    assert Brama.status("idle") == {:error, :not_found}
    assert {:ok, _} = Brama.status("failing")
  end
end
